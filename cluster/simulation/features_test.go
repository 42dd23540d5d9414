package simulation

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/tests/seeded"
)

var (
	simWith    = flag.String("sim.with", "", "all seeds have these features, by commas; they are in features_test.go")
	simWithout = flag.String("sim.without", "", "no seed has these features")
)

// feature is something that a seed's cluster has or does. Whoever uses it notes its name in
// sim.seen, and only then has it met the faults and the other features of the run.
type feature struct {
	name    string
	percent int // of the seeds that draw it

	needs string // another feature

	// act, if set, is what an administrator does for it, after pauses of up to pause.
	act   func(w *sim, r *rand.Rand)
	pause time.Duration
}

// Names of features that more than one file uses.
const (
	oldLevel     = "old-level"
	secure       = "secure"
	twoNetworks  = "two-networks"
	twoDrives    = "two-drives"
	queuedWrites = "queued-writes"
	largeWrites  = "large-writes"
	soonWrites   = "soon-writes"
	manyGroups   = "many-groups"
	smallCaches  = "small-caches"
	zones        = "zones"
	twins        = "twins"
	coded        = "codes"
	shared       = "shared"
	alterCopy    = "alter-copy"
	classes      = "classes"
	scrubbing    = "scrub"
	encryption   = "encryption"
	tenants      = "tenants"
	migration    = "migration"
	resizing     = "resize"
	nvmeHosts    = "nvme"
	mirroring    = "mirror"
	filling      = "fill"
)

// features are all of them. A new one gets a line here, after the one that it needs.
var features []feature

func init() { // the functions refer to the table
	features = []feature{
		{name: oldLevel, percent: 35},
		{name: secure, percent: 35},
		{name: tenants, percent: 50, needs: secure},
		{name: twoNetworks, percent: 33},
		{name: twoDrives, percent: 33},
		{name: zones, percent: 15},
		{name: manyGroups, percent: 15},
		{name: smallCaches, percent: 66},
		{name: queuedWrites, percent: 50},
		{name: largeWrites, percent: 30},
		{name: soonWrites, percent: 40},
		{name: twins, percent: 12},
		{name: coded, percent: 40},
		{name: shared, percent: 75},
		{name: scrubbing, percent: 30},
		{name: encryption, percent: 30},
		{name: nvmeHosts, percent: 30},
		{name: alterCopy, percent: 50, act: (*sim).alterCopies, pause: 4 * time.Second},
		{name: classes, percent: 25, act: (*sim).changeClass, pause: 6 * time.Second},
		{name: migration, percent: 35, act: (*sim).migrate, pause: 5 * time.Second},
		{name: resizing, percent: 35, act: (*sim).resize, pause: 5 * time.Second},
		{name: mirroring, percent: 20, act: (*sim).pullMirror, pause: 5 * time.Second},
		{name: filling, percent: 30, act: (*sim).importNow, pause: 5 * time.Second},
	}
}

// What the administrators and clients of every seed do, if it comes to that.
const (
	snapshots  = "snapshots"
	bases      = "bases"
	clones     = "clones"
	rollbacks  = "rollbacks"
	undeletion = "undelete"
	upgrades   = "upgrade"
	nbdGuests  = "nbd"
	localReads = "local-reads"
)

// featureSet has the names of a seed's features.
type featureSet map[string]bool

func (s featureSet) String() string {
	var names []string
	for _, f := range features {
		if s[f.name] {
			names = append(names, f.name)
		}
	}
	return strings.Join(names, ",")
}

// featuresOf draws each feature from a stream of its own.
func featuresOf(seed uint64) featureSet {
	with, without := namesIn(*simWith), namesIn(*simWithout)
	has := featureSet{}
	for _, f := range features {
		drawn := seeded.Stream(seed, "feature "+f.name).IntN(100) < f.percent && (f.needs == "" || has[f.needs])
		if slices.Contains(with, f.name) || drawn && !slices.Contains(without, f.name) {
			has[f.name] = true
			has[f.needs] = true
		}
	}
	has[twins] = has[twins] && (*simKinds == "" || slices.Contains(with, twins))
	has[encryption] = has[encryption] && !has[twins]
	has[coded] = (has[coded] || *simCode != "") && *simCopies == 0
	return has
}

func namesIn(list string) []string {
	names := strings.FieldsFunc(list, func(r rune) bool { return r == ',' })
	for _, name := range names {
		if !slices.ContainsFunc(features, func(f feature) bool { return f.name == name }) {
			panic(fmt.Sprintf("features_test.go lists no feature %q", name))
		}
	}
	return names
}

// outcomeOf is a run's contribution to the report of pairs.
func outcomeOf(seen *tally) seeded.Outcome {
	o := seeded.Outcome{Seen: seen.names(), Parts: []string{snapshots, bases, clones, rollbacks, undeletion, upgrades, nbdGuests, localReads}}
	for _, f := range features {
		o.Parts = append(o.Parts, f.name)
	}
	o.Apart = [][2]string{{twins, encryption}} // equal checksums do not survive a cipher
	for _, k := range kinds {
		o.Parts = append(o.Parts, k.part())
	}
	return o
}

// uses reports whether the seed has a feature, and notes it as used.
func (w *sim) uses(name string) bool {
	if w.has[name] {
		w.seen.add(name)
	}
	return w.has[name]
}

package node_test

import (
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/node"
	"github.com/sheepdog-go/sheepdog/cluster/nodedir"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
	"github.com/sheepdog-go/sheepdog/tests/tier"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// One bit flips at each of 200 random places in epoch/ of a stopped node, which has real files.
// Each time the node starts, and ends up with the others' map and all its data.
func TestBitFlipsInMetadata(t *testing.T) {
	tier.Long(t)
	for _, secure := range []bool{false, true} {
		t.Run(fmt.Sprint("secure=", secure), func(t *testing.T) {
			dir := t.TempDir()
			o := world.Options{Secure: secure, Groups: 4, Setup: func(m *world.Machine, o *daemon.Options) {
				if m.Host == "n2" {
					o.Node.Dirs, o.Node.Store.FS, o.Node.Raft = []string{dir}, vfs.OS{}, nil
				}
			}}
			world.Run(t, o, func(t *testing.T, w *world.World) { flipBits(t, w, dir, 100) })
		})
	}
}

func flipBits(t *testing.T, w *world.World, dir string, rounds int) {
	check, victim, rng := written(w, "vm"), w.Machine(2), rand.New(rand.NewPCG(43, 1))
	others := []state.Member{w.Machine(0).Node().Self(), w.Machine(1).Node().Self()}
	self, flips, repairs := victim.Node().Self().Node, map[string]int{}, 0
	for round := range rounds {
		if err := victim.Stop(); err != nil {
			t.Fatal(err)
		}
		if round == rounds/4 { // from here on the node gets a snapshot, and not only entries
			for range 4200 {
				w.Try(time.Minute, &state.Command{})
			}
			w.Pass(3 * time.Minute)
			victim.Start()
			w.Whole()
			victim.Stop()
		}
		if found, err := checkMetadata(dir); len(found) > 0 || err != nil {
			t.Fatalf("round %d begins with %+v, %v", round, found, err)
		}
		name, where := flipBit(t, rng, dir, round)
		flips[filepath.Base(name)]++
		found, err := checkMetadata(dir)
		if err != nil || len(found) > 1 || len(found) == 1 && !found[0].Repairable {
			t.Fatalf("%s: the check finds %+v, %v", where, found, err)
		}
		if err := victim.TryStart(); err != nil {
			t.Fatalf("%s: %v", where, err)
		}
		// A snapshot may be outdated.
		matters := len(found) == 1 && !strings.HasPrefix(found[0].Problem, "snapshot")
		if matters {
			repairs++
			w.Until(time.Minute, where+" is reported", func() bool { return victim.Node().Metadata().Files >= repairs })
		}
		w.Until(time.Minute, "the node serves after "+where, func() bool { return w.AllServe() && w.WholeNow() && w.Agree() })
		repairs = victim.Node().Metadata().Files
		if victim.Node().Self().Node != self || victim.Node().Metadata().Maps != 0 || victim.Node().Disks()[0].Store == nil {
			t.Fatalf("%s: the node is %+v with %+v", where, victim.Node().Self(), victim.Node().Metadata())
		}
		aside, _ := filepath.Glob(filepath.Join(dir, "epoch", "*.damaged-*"))
		if matters && len(aside) == 0 {
			t.Errorf("%s: the damaged file was not kept", where)
		}
		for _, name := range aside {
			os.RemoveAll(name)
		}
	}
	w.Whole()
	check("after all flips")
	for i, was := range others {
		if n := w.Machine(i).Node(); n.Self() != was || n.Metadata().LastAt != 0 {
			t.Errorf("node %d was %+v, and is %+v with %+v", i, was, n.Self(), n.Metadata())
		}
	}
	t.Logf("flips %v, repairs %d", flips, repairs)
	for _, name := range []string{"node.json", "log.db", "meta.json", "state.bin", "incarnations"} {
		if flips[name] == 0 {
			t.Errorf("no bit of %s was flipped", name)
		}
	}
}

// checkMetadata leaves out applied.json, which is only a hint and is written again when it is due.
func checkMetadata(dir string) ([]node.Finding, error) {
	found, err := node.CheckMetadata(dir)
	return slices.DeleteFunc(found, func(f node.Finding) bool { return f.File == "epoch/applied.json" }), err
}

// flipBit takes raft's log in every other round, and otherwise the files of epoch/ in turn. It
// picks a bit near a byte that is not zero: most of the log is an empty reserve.
func flipBit(t *testing.T, rng *rand.Rand, dir string, round int) (name, where string) {
	var names []string
	filepath.WalkDir(filepath.Join(dir, "epoch"), func(name string, e fs.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() && !strings.Contains(name, ".damaged-") {
			names = append(names, name)
		}
		return err
	})
	if name = names[round/2%len(names)]; round%2 == 0 {
		name = filepath.Join(nodedir.RaftDir(dir), "log.db")
	}
	b, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	at := rng.IntN(len(b))
	for b[at] == 0 {
		at = rng.IntN(len(b))
	}
	at, bit := min(at+rng.IntN(8), len(b)-1), rng.IntN(8)
	f, err := os.OpenFile(name, os.O_WRONLY, 0)
	if err == nil {
		_, err = f.WriteAt([]byte{b[at] ^ 1<<bit}, int64(at))
		f.Close()
	}
	if err != nil {
		t.Fatal(err)
	}
	return name, fmt.Sprintf("bit %d of byte %d of %s", bit, at, strings.TrimPrefix(name, dir+"/"))
}

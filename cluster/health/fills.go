package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// fillerGrace is how long a new fill may lack its first filler.
const fillerGrace = 30 * time.Second

// FillStall says why a fill makes no progress; "": it does, or all that is left of it is lost.
func FillStall(m *state.Map, f *state.Fill, now time.Time) string {
	switch {
	case m.Session(f.Filler) != nil:
		return f.Problem
	case f.Filler == 0 && now.Sub(f.Began).Abs() < fillerGrace, f.Lost.Count() == f.Pending.Count():
		return ""
	}
	return "no command fills it"
}

// FillTime estimates how long it takes to fill so many objects; 0: that is not known.
func FillTime(objects, rate uint64) time.Duration {
	if rate == 0 {
		return 0
	}
	return time.Duration(min(objects*objectBytes/rate, 1<<32)+1) * time.Second
}

// About words an estimate.
func About(d time.Duration) string {
	switch {
	case d < 100*time.Second:
		return fmt.Sprintf("about %.0f s", d.Seconds())
	case d < 100*time.Minute:
		return fmt.Sprintf("about %.0f min", d.Minutes())
	}
	return fmt.Sprintf("about %.0f h", d.Hours())
}

// sourceUse is what the fills of one source have left to do.
type sourceUse struct {
	names         []string
	objects, rate uint64
	proceeds      bool // one of them is not stalled
}

// findFills makes the findings about VDIs that depend on a source (F7). It returns the waits that
// these do not explain.
func (v *View) findFills() (others []Waiting) {
	sources, others := map[string]*sourceUse{}, slices.Clone(v.Waits)
	for _, layer := range v.Map.Fills() {
		f, names := layer.Fill, v.Map.Dependents(layer)
		if len(names) == 0 {
			continue
		}
		if len(f.Lost) > 0 {
			v.findLost(layer, names)
		}
		if f.Lost.Count() == f.Pending.Count() {
			continue
		}
		use := cmp.Or(sources[f.Source], new(sourceUse))
		sources[f.Source], use.names, use.objects = use, append(use.names, names...), use.objects+f.Pending.Count()-f.Lost.Count()
		if FillStall(v.Map, f, v.Now) == "" {
			use.rate, use.proceeds = max(use.rate, f.Rate), true
		}
		waits := func(w Waiting) bool { return w.mayBeForFill() && slices.Contains(names, w.Disk) }
		if v.findStalled(layer, names, slices.ContainsFunc(v.Waits, waits)) {
			others = slices.DeleteFunc(others, waits)
		}
	}
	for _, source := range slices.Sorted(maps.Keys(sources)) {
		use := sources[source]
		slices.Sort(use.names)
		use.names = slices.Compact(use.names)
		text := fmt.Sprintf("up to %s of %s have yet to be copied from %s", units.Human(use.objects*objectBytes), Some(use.names), source)
		if left := FillTime(use.objects, use.rate); left > 0 {
			text += ", which takes " + About(left)
		}
		advice := "wait: keep the source and the command that reads it; `sheep vdi fill` shows the progress"
		if !use.proceeds {
			advice = "keep the source; the copy has stopped, see the finding fill-stalled"
		}
		key := Key{Filling, Subject{Kind: KindSource, Name: source}}
		v.observe(Finding{Key: key, VDIs: use.names, Text: text, Remedies: []Remedy{newRemedy(advice, nil, Op{Kind: Wait})}})
		if use.proceeds {
			v.Find(key).expect()
		}
	}
	return others
}

// mayBeForFill includes the waits at a client's node, which knows only that the primary does not
// serve the request.
func (w Waiting) mayBeForFill() bool {
	return w.For == "fill" || w.For == "answer" || w.For == "service"
}

// ofFills is the health of a VDI as far as the fills beneath it decide.
func (v *View) ofFills(vdi *state.VDI) VDIHealth {
	h := VDIHealthy
	waits := func(w Waiting) bool { return w.mayBeForFill() && w.Disk == vdi.Name }
	for _, layer := range v.Map.FillsUnder(vdi) {
		switch f := layer.Fill; {
		case f.Lost.Count() < f.Pending.Count() && slices.ContainsFunc(v.Waits, waits):
			return VDIPaused
		case len(f.Lost) > 0:
			h = VDIDamaged
		}
	}
	return h
}

// findStalled makes the finding of a fill that makes no progress, and reports whether there is one.
func (v *View) findStalled(layer *state.VDI, names []string, waits bool) bool {
	f := layer.Fill
	why, name := FillStall(v.Map, f, v.Now), names[0]
	if why == "" {
		return false
	}
	key := Key{FillStalled, Subject{Kind: KindVDI, Name: name}}
	remedies := []Remedy{
		newRemedy("continue it on any host that reaches the source, or name a copy of its original data if it has changed: `"+v.Map.FillCommand(layer, name)+"`"+v.orImage(layer, name), nil, Op{Kind: ContinueFill, Subject: key.Subject, Arg: f.Source}),
		newRemedy(fmt.Sprintf("if the source is permanently lost, `sheep vdi fill --give-up %s` makes reads of the missing data fail", Quote(name)), nil,
			Op{Kind: GiveUpFill, Subject: key.Subject}),
	}
	if s := v.Map.Session(f.Filler); s != nil {
		remedies = Advice(fmt.Sprintf("remove that cause, and %s continues by itself; if the source is permanently lost, stop that command", s.Owner))
	}
	v.observe(Finding{Key: key, VDIs: names, Remedies: remedies, Text: fmt.Sprintf("%s still lacks data from %s: %s", name, f.Source, why)})
	if found := v.Find(key); waits && found.Severity != Critical {
		found.Severity, found.Text = Critical, "requests wait, because "+found.Text
	}
	return true
}

// orImage ends the remedy of a restore with the way to continue it without its backup.
func (v *View) orImage(layer *state.VDI, name string) string {
	restores := layer.Fill.Backup != "" && layer.Name == name && v.Map.Working(name) != nil
	if !restores || v.Map.ViewerTenant() != "" {
		return ""
	}
	return fmt.Sprintf("; an image with the backup's data also completes it: `sheep vdi import --now --same-data IMAGE %s`", Quote(name))
}

func (v *View) findLost(layer *state.VDI, names []string) {
	f, about := layer.Fill, Subject{Kind: KindVDI, Name: names[0]}
	v.observe(Finding{Key: Key{DataDamaged, about}, VDIs: names,
		Text: fmt.Sprintf("up to %s of %s could not be copied from %s, so reads of them fail", units.Human(f.Lost.Count()*objectBytes), names[0], f.Source),
		Remedies: []Remedy{
			newRemedy("if the source can be read again, run `"+v.Map.FillCommand(layer, names[0])+"`"+v.orImage(layer, names[0]), nil, Op{Kind: ContinueFill, Subject: about, Arg: f.Source}),
			newRemedy(fmt.Sprintf("otherwise `sheep vdi fill --give-up --zeros %s` replaces the missing data with zeros", Quote(names[0])), nil,
				Op{Kind: GiveUpFill, Subject: about, Arg: "zeros"}),
		}})
}

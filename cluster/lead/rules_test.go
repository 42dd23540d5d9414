package lead

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// directory is an agreed map whose rules are followed without any node.
type directory struct {
	*testing.T
	m   *state.Map
	now time.Time
}

func (d *directory) apply(c state.Command) state.Result {
	c.ID, c.Time = fmt.Sprint(d.m.Index), d.now
	m, res := d.m.Apply(d.m.Index+1, &c)
	d.m = m
	return res
}

func (d *directory) must(c state.Command) state.Result {
	d.Helper()
	res := d.apply(c)
	if err := res.Err(); err != nil {
		d.Fatalf("%+v: %v", c, err)
	}
	return res
}

// freeze completes the snapshot that is being taken, if there is one.
func (d *directory) freeze(name string) {
	v := d.m.Working(name)
	if v.State != state.Closing {
		return
	}
	f := &state.FreezeVDI{Vid: v.Vid, Closing: v.Closing}
	for _, g := range d.m.PoolGroups(v.Pool) {
		f.Terms = append(f.Terms, g.Term)
	}
	d.must(state.Command{FreezeVDI: f})
}

func (d *directory) follow() []due {
	return rulesDue(d.m, ruled(d.m), d.now, func(*state.VDI) bool { return false })
}

func newDirectory(t *testing.T) *directory {
	d := &directory{T: t, m: state.New(), now: time.Date(2026, 3, 1, 0, 10, 0, 0, time.UTC)}
	node := []state.Member{{Node: 0, Inc: 1}}
	d.must(state.Command{Register: &state.Register{UUID: "node", VNodes: 64, Inc: 1, Boot: "b"}})
	d.must(state.Command{InService: &state.InService{Members: node, Leased: node}})
	d.must(state.Command{Format: &state.Format{Cluster: "here", Copies: 1, PGs: 1, Level: state.OldestLevel}})
	d.must(state.Command{CreateVDI: &state.CreateVDI{Name: "a", Size: 1 << 20}})
	return d
}

func (d *directory) set(rule string) {
	d.must(state.Command{SetVDI: &state.SetVDI{Name: "a", Settings: map[string]string{state.SnapshotsSetting: rule}}})
}

// TestRules follows a rule for some weeks. Leaders change, commands come twice and late, snapshots
// are given up, people take their own, and the cluster stands still for days.
func TestRules(t *testing.T) {
	for seed := range uint64(3) {
		d := newDirectory(t)
		rnd := rand.New(rand.NewPCG(seed, 1))
		d.set("24 hourly, 7 daily, 4 weekly")
		perHour := map[int64]int{}
		var late []due
		mine := 0
		for range 24 * 60 * 3 {
			d.now = d.now.Add(time.Duration(rnd.IntN(40)) * time.Minute)
			switch rnd.IntN(400) {
			case 0:
				d.now = d.now.Add(time.Duration(rnd.IntN(96)) * time.Hour)
			case 1, 2:
				d.must(state.Command{CloseVDI: &state.CloseVDI{Name: "a", Tag: fmt.Sprint("mine", mine)}})
				mine++
			}
			list := d.follow()
			if closes := slices.DeleteFunc(slices.Clone(list), func(x due) bool { return x.cmd.CloseVDI == nil }); len(closes) > 1 {
				t.Fatalf("seed %d: %d snapshots are due at a time", seed, len(closes))
			}
			for _, x := range append(append(list, list...), late...) {
				d.apply(*x.cmd)
			}
			late = list
			if v := d.m.Working("a"); v.State == state.Closing && rnd.IntN(10) == 0 && v.ByRule {
				d.must(state.Command{AbortClose: &state.AbortClose{Vid: v.Vid, Closing: v.Closing}})
				continue
			}
			if d.m.Working("a").ByRule {
				perHour[d.now.Unix()/3600]++
			}
			d.freeze("a")
		}
		for hour, n := range perHour {
			if n > 1 {
				t.Errorf("seed %d: %d snapshots in the hour of %s", seed, n, time.Unix(hour*3600, 0).UTC())
			}
		}
		for _, x := range d.follow() { // what the last snapshot makes superfluous
			d.apply(*x.cmd)
		}
		own, _ := ownSnapshots(d.m, "a")
		if len(own) != 24+7+4 {
			t.Errorf("seed %d: %d snapshots are left", seed, len(own))
		}
		if all := d.m.Snapshots("a"); len(all)-len(own) != mine {
			t.Errorf("seed %d: of %d snapshots of a person %d are left", seed, mine, len(all)-len(own))
		}
	}
}

// TestRuleMeetsOthers: what a leader decided by an older map does nothing to what there is now.
func TestRuleMeetsOthers(t *testing.T) {
	d := newDirectory(t)
	if list := d.follow(); len(list) > 0 {
		t.Errorf("without a rule: %+v", list)
	}
	d.set("1 hourly")
	first := d.follow()
	if len(first) != 1 || !strings.HasPrefix(first[0].cmd.CloseVDI.Tag, "auto-") {
		t.Fatalf("with a rule: %+v", first)
	}
	d.set("")
	if res := d.apply(*first[0].cmd); res.Code != state.Stale {
		t.Errorf("the rule is gone: %+v", res)
	}
	d.set("1 hourly")
	for range 2 {
		for _, x := range d.follow() {
			d.must(*x.cmd)
		}
		d.freeze("a")
		d.now = d.now.Add(time.Hour)
	}
	gone := d.follow()
	if gone[0].cmd.DeleteVDI == nil {
		t.Fatalf("of two snapshots none goes: %+v", gone)
	}
	// A new disk has the name and a person's snapshot the number.
	d.must(state.Command{DeleteVDI: &state.DeleteVDI{Name: "a", Snapshots: d.m.Index}})
	d.must(state.Command{CreateVDI: &state.CreateVDI{Name: "a", Size: 1 << 20}})
	d.must(state.Command{CloseVDI: &state.CloseVDI{Name: "a", Tag: "mine"}})
	d.freeze("a")
	if res := d.apply(*gone[0].cmd); res.Code != state.Stale || len(d.m.Snapshots("a")) != 1 {
		t.Errorf("a person's snapshot is given up by a rule: %+v", res)
	}
}

func TestRulesSkipProtectedSnapshots(t *testing.T) {
	d := newDirectory(t)
	d.must(state.Command{Raise: &state.Raise{Level: 12, Members: []state.Member{{Node: 0, Inc: 1}}}})
	d.set("1 hourly")
	for _, protected := range []string{"true", "true", "true", "false"} {
		for _, x := range d.follow() {
			d.must(*x.cmd)
		}
		d.freeze("a")
		d.must(state.Command{SetVDI: &state.SetVDI{Name: "a", Snap: "1", Settings: map[string]string{state.ProtectedSetting: protected}}})
		d.now = d.now.Add(time.Hour)
	}
	if first := d.follow()[0].cmd.DeleteVDI; first == nil || first.Snap != "1" {
		t.Errorf("after the end of its protection, the rule deletes %+v", first)
	}
}

// TestManyRules: many disks are due at once, and only some begin.
func TestManyRules(t *testing.T) {
	d := newDirectory(t)
	for i := range 3 * closesMax {
		name := fmt.Sprint("disk", i)
		d.must(state.Command{CreateVDI: &state.CreateVDI{Name: name, Size: 1 << 20}})
		d.must(state.Command{SetVDI: &state.SetVDI{Name: name, Settings: map[string]string{state.SnapshotsSetting: "7 daily"}}})
	}
	for range 2 {
		list := d.follow()
		for _, x := range list {
			d.must(*x.cmd)
		}
		if len(list) != closesMax || len(d.follow()) != 0 {
			t.Fatalf("%d snapshots begin, then %d", len(list), len(d.follow()))
		}
		for _, x := range list {
			d.freeze(x.cmd.CloseVDI.Name)
		}
	}
}

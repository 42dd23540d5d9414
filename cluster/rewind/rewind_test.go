package rewind

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

var noon = time.Date(2027, 1, 4, 12, 0, 0, 0, time.UTC)

// directory is a cluster map in which each step takes a minute.
type directory struct {
	*testing.T
	m   *state.Map
	now time.Time
}

func newDirectory(t *testing.T, level int) *directory {
	d, node := &directory{t, state.New(), noon.Add(300 * time.Millisecond)}, []state.Member{{Node: 0, Inc: 1}}
	d.do(state.Command{Register: &state.Register{UUID: "node", VNodes: 64, Inc: 1}})
	d.do(state.Command{InService: &state.InService{Members: node, Leased: node}})
	d.do(state.Command{Format: &state.Format{Cluster: "here", Copies: 1, PGs: 1, Level: level}})
	d.do(state.Command{CreateVDI: &state.CreateVDI{Name: "a", Size: 512}})
	d.do(state.Command{CreateVDI: &state.CreateVDI{Name: "b", Size: 512}})
	return d
}

func (d *directory) do(c state.Command) (r state.Result) {
	d.Helper()
	c.Time = d.now
	if d.m, r = d.m.Apply(d.m.Index+1, &c); r.Err() != nil {
		d.Fatal(r.Err())
	}
	return r
}

func (d *directory) snapshot(tag string, also ...string) {
	d.now = d.now.Add(time.Minute)
	r := d.do(state.Command{CloseVDI: &state.CloseVDI{Name: "a", Tag: tag, Also: also}})
	d.do(state.Command{FreezeVDI: &state.FreezeVDI{Vid: r.Vid, Closing: r.Index, Terms: []uint64{1}}})
}

func (d *directory) rollBack(snap string) {
	d.now = d.now.Add(time.Minute)
	d.do(state.Command{Rollback: &state.Rollback{Name: "a", Snap: snap, Undo: snap == ""}})
}

// expect compares the tag that At finds, or its error, for some seconds after noon.
func (d *directory) expect(want map[int]string) {
	d.Helper()
	for seconds, text := range want {
		s, err := At(d.m, "a", noon.Add(time.Duration(seconds)*time.Second))
		if err == nil && s.Tag != text || err != nil && (len(text) < 5 || !strings.Contains(err.Error(), text)) {
			d.Errorf("after %d s: %+v, %v; want %s", seconds, s, err, text)
		}
	}
}

func TestW5NoRollbackByTimeToAnAlteredSnapshot(t *testing.T) {
	d := newDirectory(t, 6)
	d.snapshot("early")
	d.snapshot("late")
	d.m.Snapshots("a")[1].Altered = d.m.Index
	if _, err := Together(d.m, []string{"a"}, d.now); err == nil || !strings.Contains(err.Error(), Altered) {
		t.Errorf("the altered snapshot: %v", err)
	}
	if list, err := Together(d.m, []string{"a"}, d.now.Add(-time.Minute)); err != nil || list[0].Tag != "early" {
		t.Errorf("the one before: %v, %v", list, err)
	}
	d.expect(map[int]string{120: "late"}) // it can still be read and cloned
}

// For every time, At finds the newest surviving snapshot from which the VDI descended then.
func TestW5AgainstAModel(t *testing.T) {
	for seed := range uint64(100) {
		d, r := newDirectory(t, 5), rand.New(rand.NewPCG(seed, 0))
		chains := map[time.Time][]state.VidGen{}
		for step := range 24 {
			snaps := d.m.Snapshots("a")
			switch n := r.IntN(8); {
			case n == 0 && d.m.LastRollback("a") != nil:
				d.rollBack("")
			case n <= 2 && len(snaps) > 0:
				d.rollBack(snaps[r.IntN(len(snaps))].Tag)
			case n == 3 && len(snaps) > 0:
				d.do(state.Command{DeleteVDI: &state.DeleteVDI{Name: "a", Snap: snaps[r.IntN(len(snaps))].Tag}})
			default:
				d.snapshot(fmt.Sprint("s", step))
			}
			chains[d.now.Add(30*time.Second)] = d.m.Chain(d.m.Working("a").Vid)
		}
		for at, chain := range chains {
			var want *state.VDI
			for _, layer := range chain {
				if v := d.m.VDI(layer.Vid); want == nil && v.State == state.Frozen && v.Frozen.Before(at) {
					want = v
				}
			}
			if got, err := At(d.m, "a", at); got != want {
				t.Fatalf("seed %d, %v: %+v, %v; want %+v", seed, at, got, err, want)
			}
		}
	}
}

func TestW5WithoutARecordOfTheRollback(t *testing.T) {
	d := newDirectory(t, 4)
	d.snapshot("s1")
	d.snapshot("s2")
	d.rollBack("s1")
	d.snapshot("s4")
	d.snapshot("s5")
	d.expect(map[int]string{59: "its first is of", 60: "s1", 120: "s2", 179: "s2", 181: "s1", 240: "s4"})
	d.do(state.Command{DeleteVDI: &state.DeleteVDI{Name: "a", Snap: "s4"}}) // it knew when the branch began
	d.expect(map[int]string{120: "s2", 150: "it is not known", 181: "it is not known", 299: "s1", 300: "s5"})
}

func TestW5AClockThatWentBack(t *testing.T) {
	d := newDirectory(t, 5)
	for _, tag := range []string{"s1", "s2", "s3", "s4"} {
		d.snapshot(tag)
	}
	d.now = d.now.Add(-150 * time.Second)
	d.snapshot("t1") // after 150 s
	d.snapshot("t2")
	d.snapshot("t3")
	d.expect(map[int]string{149: "s2", 150: "clock went back", 239: "clock went back", 240: "t2", 999: "t3"})
}

func TestW5SeveralVDIsNeedOneMoment(t *testing.T) {
	d := newDirectory(t, 5)
	d.snapshot("both", "b")
	d.snapshot("alone")
	if list, err := Together(d.m, []string{"a", "b"}, noon.Add(90*time.Second)); err != nil || list[0].Address()+" "+list[1].Address() != "a:both b:both" {
		t.Errorf("%v, %v", list, err)
	}
	if _, err := Together(d.m, []string{"a", "b"}, d.now); err == nil || !strings.Contains(err.Error(), "as in a:both") {
		t.Errorf("snapshots of two moments: %v", err)
	}
}

func TestAdviceNamesOnlyTheSettingsThatAreMissing(t *testing.T) {
	d := newDirectory(t, 5)
	d.snapshot("alone")
	r := d.do(state.Command{CloseVDI: &state.CloseVDI{Name: "b"}})
	d.do(state.Command{FreezeVDI: &state.FreezeVDI{Vid: r.Vid, Closing: r.Index, Terms: []uint64{1}}})
	for _, step := range []struct{ name, key, value, want string }{
		{"a", "guest", "web", "value of guest and of snapshots with"},
		{"b", "guest", "web", "value of snapshots with"},
		{"a", "snapshots", "2 hourly", "value of snapshots with"},
		{"b", "snapshots", "2 hourly", "one by one; their rule takes its next snapshots together"},
		{"b", "guest", "db", "value of guest with"},
	} {
		d.do(state.Command{SetVDI: &state.SetVDI{Name: step.name, Settings: map[string]string{step.key: step.value}}})
		if _, err := Together(d.m, []string{"a", "b"}, d.now); err == nil || !strings.Contains(err.Error(), step.want) {
			t.Errorf("after %v: %v", step, err)
		}
	}
}

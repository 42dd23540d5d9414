package lead

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// newGuests makes guests of three VDIs each, of which the first has a writer.
func newGuests(t *testing.T, count int) *directory {
	d := newDirectory(t)
	for i := range 3 * count {
		name := fmt.Sprint("disk", i)
		d.must(state.Command{CreateVDI: &state.CreateVDI{Name: name, Size: 1 << 20}})
		d.must(state.Command{SetVDI: &state.SetVDI{Name: name, Settings: map[string]string{state.SnapshotsSetting: "3 minutely", state.GuestSetting: fmt.Sprint("g", i/3)}}})
		if i%3 == 0 {
			d.must(state.Command{OpenSess: &state.OpenSess{Name: name, Client: "p", Holder: state.Member{Node: state.NoNode}}})
		}
	}
	return d
}

func (d *directory) batch() []*state.VDI {
	return new(minutes).nextBatch(d.m, ruled(d.m), d.now, nil)
}

// minute takes the batches of the next minute, and returns their sizes.
func (d *directory) minute() string {
	var sizes []int
	d.now = d.now.Add(time.Minute)
	for batch := d.batch(); len(batch) > 0; batch = d.batch() {
		cmd := closeBatch(batch, d.now)
		d.must(*cmd)
		if len(d.batch()) > 0 {
			d.Error("two batches are taken at a time")
		}
		d.freeze(batch[0].Name)
		if res := d.apply(*cmd); res.Code != state.Stale {
			d.Errorf("a second leader takes the batch again: %+v", res)
		}
		sizes = append(sizes, len(batch))
	}
	return fmt.Sprint(sizes)
}

func TestW2BatchesHaveWholeGuests(t *testing.T) {
	d := newGuests(t, 25)
	for range 5 {
		if sizes := d.minute(); sizes != "[30 30 15]" {
			t.Fatalf("the batches have %s VDIs", sizes)
		}
	}
	if list := d.follow(); len(list) > 0 {
		t.Errorf("the hourly series has work: %+v", list[0])
	}
	d.must(state.Command{ExpireMinutely: &state.ExpireMinutely{Snapshots: expiredMinutely(d.m, ruled(d.m))}})
	if snaps := d.m.Snapshots("disk7"); len(snaps) != 3 || snaps[0].SnapID != 3 {
		t.Errorf("%d snapshots stay", len(snaps))
	}
	d.must(state.Command{Ended: &state.Ended{Members: []state.Member{{Node: 0, Inc: 1}}}})
	if sizes := d.minute(); sizes != "[]" {
		t.Errorf("batches of %s begin while a group has no primary", sizes)
	}
}

// batches takes those of one minute, in which only some groups report. It describes each by its
// size, and with a ! if it was given up.
func (d *directory) batches(l *Leader, reporting []*state.Group) (text string) {
	time.Sleep(time.Until(time.Now().Truncate(time.Minute).Add(time.Minute)))
	l.minutes.tried = map[string]bool{}
	for ; ; time.Sleep(rulesPeriod) {
		d.now = time.Now()
		batch := l.minutes.nextBatch(d.m, ruled(d.m), d.now, nil)
		if len(batch) == 0 {
			return strings.TrimSpace(text)
		}
		for _, v := range batch {
			l.minutes.tried[v.Name] = true
		}
		closing := d.must(*closeBatch(batch, d.now)).Index
		for _, g := range reporting {
			l.Closed(&wire.ClosedReport{Closing: closing, Groups: []wire.ClosedGroup{{Group: uint32(g.ID), Term: g.Term}}})
		}
		for len(l.snapshotsDue(d.m)) == 0 {
			time.Sleep(time.Second)
		}
		end := l.snapshotsDue(d.m)[0].cmd
		if text += fmt.Sprint(" ", len(batch)); end.AbortClose != nil {
			text += "!"
		}
		d.must(*end)
	}
}

// Four guests of three VDIs are in a pool that is too slow for a while, and one VDI in another.
func TestW2FailingBatchesBackOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, l := newGuests(t, 4), &Leader{closings: map[uint64]*closing{}}
		d.must(state.Command{CreateVDI: &state.CreateVDI{Name: "fast", Size: 1 << 20, Copies: 2}})
		d.must(state.Command{Set: &state.Set{Key: "min-copies", Value: "1"}})
		d.must(state.Command{SetVDI: &state.SetVDI{Name: "fast", Settings: map[string]string{state.SnapshotsSetting: "3 minutely"}}})
		d.must(state.Command{OpenSess: &state.OpenSess{Name: "fast", Client: "p", Holder: state.Member{Node: state.NoNode}}})
		expect := func(reporting []*state.Group, want ...string) {
			t.Helper()
			for minute := range want {
				if got := d.batches(l, reporting); got != want[minute] {
					t.Errorf("minute %d has the batches %q, want %q", minute, got, want[minute])
				}
			}
		}
		fast := d.m.GroupsOf(d.m.Working("fast"))
		expect(fast, "13!", "3! 1", "3! 1", "1", "3! 1", "1", "1", "1", "3! 1", "1", "1")
		expect(d.m.Groups, "1", "3 10", "13")
		expect(fast, "13!")
		expect(d.m.Groups, "3 10", "13")
	})
}

func TestW2BatchesOfVDIsWithOneIdentity(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, l := newGuests(t, 11), &Leader{closings: map[uint64]*closing{}}
		for _, v := range d.m.VDIs { // as after a mirror set's return to a round
			v.Disk = d.m.Index
		}
		if got := d.batches(l, d.m.Groups); got != "30 3" {
			t.Errorf("the batches are %q", got)
		}
	})
}

func TestW3NothingForNothing(t *testing.T) {
	d := newGuests(t, 1)
	expect := func(when string, want ...string) {
		for i := range want {
			if got := d.minute(); got != want[i] {
				t.Errorf("%s, minute %d: batches of %s, want %s", when, i, got, want[i])
			}
		}
	}
	expect("with a writer", "[3]", "[3]")
	d.must(state.Command{CloseSess: &state.CloseSess{ID: d.m.Sessions[0].ID}})
	expect("after its end", "[3]", "[]", "[]")
	opened := d.must(state.Command{OpenSess: &state.OpenSess{Name: "disk1", Client: "p", Holder: state.Member{Node: state.NoNode}}})
	d.must(state.Command{CloseSess: &state.CloseSess{ID: opened.Sess.ID}})
	expect("after a writer that came and went", "[3]", "[]")
}

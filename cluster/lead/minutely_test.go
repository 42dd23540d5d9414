package lead

import (
	"fmt"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// newGuests makes guests of three VDIs each, of which the first has a writer.
func newGuests(t *testing.T, count int) *directory {
	d := newDirectory(t)
	d.must(state.Command{Raise: &state.Raise{Level: 5, Members: []state.Member{{Node: 0, Inc: 1}}}})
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
	return nextBatch(d.m, ruled(d.m), d.now, nil, nil)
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

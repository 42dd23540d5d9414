package world

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/events"
	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func TestEventsOutliveDeletionsAndRestarts(t *testing.T) {
	Run(t, Options{Secure: true, Trash: true, Groups: 4}, func(t *testing.T, w *World) {
		w.Create("payroll", 8<<20)
		if _, err := w.Machine(0).Admin().Do(w.Ctx, state.Command{By: "forged", DeleteVDI: &state.DeleteVDI{Name: "payroll"}}); err != nil {
			t.Fatal(err)
		}
		if _, err := w.Machine(0).Admin().Configure(w.Ctx, manage.ConfigureRequest{Key: "trash-time", Value: "1s"}); err != nil {
			t.Fatal(err)
		}
		w.Until(20*time.Minute, "the trash expires", func() bool { return len(w.Map().Trash()) == 0 })
		w.Pass(time.Second)
		w.Blackout()
		for _, m := range w.Machines() {
			if m.Node() == nil {
				m.Start()
			}
		}
		w.Until(time.Minute, "all nodes serve", func() bool { return w.AllServe() })

		log, err := w.Machine(1).Admin().Events(w.Ctx, events.Filter{Limit: 1000})
		var got []string
		for _, e := range log.Entries {
			if strings.Contains(e.Text, "payroll") {
				got = append(got, e.By+": "+e.Text)
			}
		}
		want := []string{": VDI payroll was created", "root: VDI payroll was deleted, and is in the trash",
			": VDI payroll was purged from the trash, because trash-time had passed"}
		if err != nil || len(log.Missing) > 0 || !slices.Equal(got, want) {
			t.Errorf("got %q, %v, %v; want %q", got, log.Missing, err, want)
		}
		var released []admin.Event
		err = w.Machine(2).Admin().Call(w.Ctx, "GET", "/v1/events", nil, &released)
		if !slices.ContainsFunc(released, func(e admin.Event) bool { return strings.Contains(e.Text, "payroll was deleted") }) {
			t.Errorf("/v1/events has %v, %v", released, err)
		}
	})
}

// eventsWith returns the texts of the events that contain a word.
func (m *Machine) eventsWith(word string) (texts []string) {
	log, _ := m.Admin().Events(m.w.Ctx, events.Filter{Limit: 1000})
	for _, e := range log.Entries {
		if strings.Contains(e.Text, word) {
			texts = append(texts, e.Text)
		}
	}
	return texts
}

func TestAFindingKeepsItsBeginning(t *testing.T) {
	Run(t, Options{Groups: 4}, func(t *testing.T, w *World) {
		w.Create("a", 8<<20)
		since := func(m *Machine) time.Time {
			st, _ := m.Admin().Status(w.Ctx)
			if i := slices.IndexFunc(st.Findings, func(f health.Finding) bool { return f.Code == health.CopiesMissing }); i >= 0 {
				return st.Findings[i].Since
			}
			return time.Time{}
		}
		gone := w.Leader()
		rest := w.Others(gone)
		gone.Kill()
		w.Pass(40 * time.Second)
		began := since(rest[0])
		w.Kill(Power, rest...)
		rest[0].Start()
		w.Pass(20 * time.Second)
		rest[1].Start()
		w.Until(2*time.Minute, "two nodes serve", func() bool { return w.AllServe(rest...) })
		w.Pass(25 * time.Second)
		for _, m := range rest {
			if got := since(m); began.IsZero() || !got.Equal(began) {
				t.Errorf("it began at %v, and after the restart at %v", began, got)
			}
		}
		gone.Start()
		w.Whole()
		w.Pass(time.Minute) // the resync's sum is recorded
		if got := gone.eventsWith(string(health.CopiesMissing)); len(got) != 2 || !strings.Contains(got[0], "began") || !strings.Contains(got[1], "ended") {
			t.Errorf("got %q, want one beginning and one end", got)
		}
		all := gone.eventsWith("")
		if w.Pass(time.Minute); !slices.Equal(all, gone.eventsWith("")) {
			t.Errorf("an idle cluster has new events: %q", gone.eventsWith("")[len(all):])
		}
	})
}

func TestEventsOfDrivesCleanupsAndRescues(t *testing.T) {
	if testing.Short() {
		t.Skip("it simulates several minutes")
	}
	Run(t, Options{Disks: 2, Groups: 8}, func(t *testing.T, w *World) {
		w.Create("a", 16<<20)
		w.writeHalfRandom("a", 16)
		first, second := w.Machine(0), w.Machine(1)
		await := func(word string) {
			t.Helper()
			w.Until(5*time.Minute, "an event says: "+word, func() bool { w.Pass(time.Second); return len(first.eventsWith(word)) > 0 })
		}
		dir := second.Dirs()[1]
		if err := second.Admin().RemoveDisk(w.Ctx, dir); err != nil {
			t.Fatal(err)
		}
		await("was ordered to remove the drive " + dir)
		await("removed the drive " + dir)
		second.Empty(dir)
		if err := second.Admin().AddDisk(w.Ctx, dir); err != nil {
			t.Fatal(err)
		}
		await("added the drive " + dir)
		w.Add().Start()
		await("deleted its copies of placement groups")

		w.Whole()
		w.lose(w.Others(first)...)
		w.untilNoLease(first)
		w.Pass(20 * time.Second)
		if _, err := first.Rescue(); err != nil {
			t.Fatal(err)
		}
		for _, word := range []string{"The cluster was rescued", "moved to the rescued cluster", "no-quorum"} {
			await(word)
		}
	})
}

func TestPreallocationIsOneEvent(t *testing.T) {
	Run(t, Options{Groups: 4}, func(t *testing.T, w *World) {
		m := w.Machine(0)
		r := manage.CreateRequest{Name: "thick", Size: 4 << 20, Prealloc: true}
		if err := m.Admin().Call(w.Ctx, "POST", "/v1/vdis", r, nil); err != nil {
			t.Fatal(err)
		}
		w.Pass(time.Second)
		if got := m.eventsWith("thick"); !slices.Equal(got, []string{"VDI thick was created"}) {
			t.Errorf("the events are %q", got)
		}
	})
}

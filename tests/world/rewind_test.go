package world

import (
	"cmp"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/replica"
	"github.com/sheepdog-go/sheepdog/cluster/rewind"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/tests/tier"
	"github.com/sheepdog-go/sheepdog/vdi"
)

func (w *World) setRule(name, rule, guest string) {
	w.Propose(&state.Command{SetVDI: &state.SetVDI{Name: name, Settings: map[string]string{state.SnapshotsSetting: rule, state.GuestSetting: guest}}})
}

// nextMinute waits until the first batch of the next minute is complete.
func nextMinute() { time.Sleep(time.Until(time.Now().Truncate(time.Minute).Add(65 * time.Second))) }

var pair = []string{"acme.db", "acme.log"}

// counting is a guest that writes each number to one VDI, and then to the other.
type counting struct {
	begun []time.Time // when it began with each number, from 0
	stop  atomic.Bool
	done  chan error
}

func (c *counting) run(disks ...*Disk) {
	var err error
	for c.begun = []time.Time{{}}; err == nil && !c.stop.Load(); time.Sleep(700 * time.Millisecond) {
		c.begun = append(c.begun, time.Now())
		for _, d := range disks {
			_, failed := d.WriteAt(binary.BigEndian.AppendUint64(nil, uint64(len(c.begun)-1)), 0)
			err = errors.Join(err, failed, d.Flush())
			time.Sleep(150 * time.Millisecond)
		}
	}
	c.done <- errors.Join(err, disks[0].Close(), disks[1].Close())
}

func (w *World) counters(p *Program, exports ...string) (numbers []int) {
	for _, export := range exports {
		d, b := p.Disk(export), make([]byte, 8)
		if _, err := d.ReadAt(b, 0); errors.Join(err, d.Close()) != nil {
			w.T.Fatalf("read %s: %v", export, err)
		}
		numbers = append(numbers, int(binary.BigEndian.Uint64(b)))
	}
	return numbers
}

// strike ends a node at about the beginning of a minute, when snapshots are being taken, and starts
// it again. Half of the time it is the leader.
func (w *World) strike(r *rand.Rand) {
	time.Sleep(time.Until(time.Now().Truncate(time.Minute).Add(time.Minute)))
	for end := time.Now().Add(2 * time.Second); time.Now().Before(end) && w.Map().Working(pair[0]).State != state.Closing; {
		time.Sleep(200 * time.Microsecond)
	}
	m := []*Machine{w.Leader(), w.Machine(r.IntN(3))}[r.IntN(2)]
	w.Kill([]Way{Kill, Power}[r.IntN(2)], m)
	time.Sleep(time.Duration(r.IntN(30)) * time.Second)
	m.Start()
	w.Until(time.Minute, "all copies are in sync", w.WholeNow)
}

// ageLimit is how old a snapshot may be at a time, if batches were struck in these minutes. One
// fault costs one minute. After further ones in a row, the next try comes after one, two, and then
// every four minutes (W2). A snapshot may begin a second late.
func ageLimit(struck []time.Time, taken, at time.Time) time.Duration {
	limit, pause := 2*time.Minute+time.Second, time.Duration(0)
	for _, minute := range struck {
		if minute.After(taken) && !minute.After(at) {
			limit, pause = limit+pause, min(max(2*pause, time.Minute), 4*time.Minute)
		}
	}
	return limit
}

func TestAnyTimeGivesAPairThatExisted(t *testing.T) { rewindPair(t, 1, 5) }

func TestAnyTimeGivesAPairWithMoreSeeds(t *testing.T) {
	tier.Long(t)
	for seed := range uint64(8) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { rewindPair(t, 2+seed, 10) })
	}
}

// The guest is a tenant's, and the tenant rolls its VDIs back in the end.
func rewindPair(t *testing.T, seed uint64, faults int) {
	Run(t, Options{Groups: 4, Seed: seed, Trash: true, Secure: true, Tenant: "acme"}, func(t *testing.T, w *World) {
		for _, name := range pair {
			w.Create(name, 4<<20)
		}
		p, c, r := w.Program("guest"), &counting{done: make(chan error, 1)}, rand.New(rand.NewPCG(seed, 0))
		go c.run(p.Disk(pair[0]), p.Disk(pair[1]))
		for _, name := range pair {
			w.setRule(name, "120 minutely", "db")
		}
		nextMinute()
		first := time.Now()
		var struck []time.Time
		for range faults {
			struck = append(struck, time.Now().Truncate(time.Minute).Add(time.Minute))
			if w.strike(r); r.IntN(2) == 0 {
				nextMinute()
			}
		}
		c.stop.Store(true)
		if err := <-c.done; err != nil {
			t.Fatal(err)
		}
		if st, err := w.Machine(0).Admin().Status(w.Ctx); err != nil || slices.ContainsFunc(st.Findings, func(f health.Finding) bool { return f.Code == health.NotQuiesced }) {
			t.Errorf("W1: %v, %+v", err, st.Findings)
		}
		for at, end := first, time.Now(); at.Before(end); at = at.Add(7001 * time.Millisecond) {
			snaps, err := rewind.Together(w.Map(), pair, at)
			if err != nil {
				t.Fatal(err)
			}
			n := w.counters(p, snaps[0].Address(), snaps[1].Address())
			if n[0] != n[1] && n[0] != n[1]+1 || c.begun[n[0]].After(at) {
				t.Fatalf("at %v the VDIs never had %v", at, n)
			}
			if limit := ageLimit(struck, snaps[0].Frozen, at); n[0]+1 < len(c.begun) && at.Sub(c.begun[n[0]+1]) > limit {
				t.Errorf("at %v the pair was %v old, and the faults explain %v", at, at.Sub(c.begun[n[0]+1]), limit)
			}
		}
		w.rollBackPair(p, first)
	})
}

func (w *World) rollBackPair(p *Program, at time.Time) {
	last, tenant := w.counters(p, pair...), manage.NewClientOn(w.asUser(w.network("desk")), w.Machine(1).Host+Port)
	defer tenant.Close()
	expect := func(r manage.GroupRollbackRequest, want func([]manage.Snapshot) []int) {
		snaps, err := tenant.RollBackGroup(w.Ctx, r)
		if err != nil {
			w.T.Fatal(err)
		}
		p.WaitMap(w.Ctx, w.Map().Index)
		if got := w.counters(p, pair...); !slices.Equal(got, want(snaps)) {
			w.T.Errorf("after %+v the VDIs have %v, want %v", r, got, want(snaps))
		}
	}
	expect(manage.GroupRollbackRequest{VDIs: pair, At: at}, func(s []manage.Snapshot) []int { return w.counters(p, s[0].Export, s[1].Export) })
	expect(manage.GroupRollbackRequest{VDIs: pair, Undo: true}, func([]manage.Snapshot) []int { return last })
	w.Whole()
}

// Only the first snapshot of an hour freezes the guest, and it is the one that stays.
func TestW1HourlySnapshotsAreTheQuiescedOnes(t *testing.T) {
	Run(t, Options{Groups: 4}, func(t *testing.T, w *World) {
		g := w.newGuest()
		defer g.stop()
		for _, name := range guestDisks {
			g.set(name, state.SnapshotsSetting, "2 minutely, 24 hourly")
		}
		time.Sleep(time.Until(time.Now().Truncate(time.Hour).Add(5*time.Minute + 45*time.Second)))
		for _, name := range guestDisks {
			var kinds []string
			for _, s := range w.Map().Snapshots(name) {
				kinds = append(kinds, fmt.Sprint(s.Frozen.Minute(), s.Quiesced, s.Minutely))
			}
			if got := strings.Join(kinds, ", "); got != "0 true false, 4 false true, 5 false true" {
				t.Errorf("%s has %s", name, got)
			}
		}
	})
}

// A drive needs 3 s for a sync. The guest writes without flushing, so only snapshots pause it.
func TestW2ASlowDriveRarelyPausesItsGuest(t *testing.T) {
	Run(t, Options{Nodes: 1, Groups: 1}, func(t *testing.T, w *World) {
		w.Create("db", 4<<20)
		d := w.Program("guest").Disk("db")
		w.setRule("db", "120 minutely", "")
		nextMinute()
		w.Machine(0).Disturb(func(op, _ string) error {
			if op == "sync" {
				time.Sleep(3 * time.Second)
			}
			return nil
		})
		last, pauses := w.Map().Working("db").LastSnap, 0
		for end := time.Now().Add(12 * time.Minute); time.Now().Before(end); time.Sleep(500 * time.Millisecond) {
			began := time.Now()
			if must(d.WriteAt(make([]byte, 4096), 0)); time.Since(began) > time.Second {
				pauses++
			}
		}
		if t.Logf("%d pauses", pauses); pauses == 0 || pauses > 5 || len(w.Map().Snapshots("db")) != int(last) {
			t.Errorf("%d pauses, and %d snapshots after %d", pauses, len(w.Map().Snapshots("db")), last)
		}
		w.Machine(0).Disturb(nil)
		w.Until(4*time.Minute, "the snapshots continue", func() bool { return len(w.Map().Snapshots("db")) > int(last) })
		if nextMinute(); len(w.Map().Snapshots("db")) != int(last)+2 {
			t.Error("the next minute has no snapshot")
		}
	})
}

// A guest overwrites its VDI again and again on a drive that has room for it about three times.
func TestW4HistoryGivesWayToGuests(t *testing.T) {
	Run(t, Options{Trash: true, Nodes: 2, Groups: 4}, func(t *testing.T, w *World) {
		p := w.Program("guest")
		for _, name := range []string{"old", "db"} {
			w.Create(name, 1<<30)
		}
		old, d := p.Disk("old"), p.Disk("db")
		if err := errors.Join(fillUp(old, 8, 1), old.Close(), fillUp(d, 4, 1)); err != nil {
			t.Fatal(err)
		}
		w.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "old"}})
		w.setRule("db", "120 minutely, 24 hourly", "")
		store, drive := w.Machine(1).Node().Stores()[0], w.Machine(1).FS()
		store.Checkpoint()
		drive.SetCapacity(1<<30, 0)
		w.Pass(2 * time.Second)
		drive.SetCapacity(1<<30-store.Space().Free+replica.RoomMargin+48<<20, 0)
		for round := range byte(8) {
			if err := fillUp(d, 16, 2+round); err != nil {
				t.Fatalf("round %d: %v", round, err)
			}
			if m := w.Map(); !m.Working("db").Shortened.IsZero() && len(m.Trash()) > 0 {
				t.Fatal("minutely snapshots went before the trash")
			}
			nextMinute()
		}
		short := func() *health.Finding {
			st, _ := w.Machine(0).Admin().Status(w.Ctx)
			if i := slices.IndexFunc(st.Findings, func(f health.Finding) bool { return f.Code == health.HistoryShort }); i >= 0 {
				return &st.Findings[i]
			}
			return nil
		}
		if f := short(); f == nil || !slices.Equal(f.VDIs, []string{"db"}) || w.Map().Snapshots("db")[0].Minutely {
			t.Fatalf("the finding is %+v, and the first snapshot %+v", f, w.Map().Snapshots("db")[0])
		}
		if err := fillUp(d, 200, 9); !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("written beyond the drive's size: %v", err)
		}
		last := w.Map().Working("db").LastSnap
		if nextMinute(); w.Map().Working("db").LastSnap != last || !strings.Contains(short().Text, "db has none") {
			t.Errorf("on a full drive: %s", short().Text)
		}
		drive.SetCapacity(4<<30, 0)
		w.Until(90*time.Second, "minutely snapshots continue", func() bool { return w.Map().Working("db").LastSnap > last })
		w.setRule("db", "120 minutely", "")
		w.Until(time.Minute, "the finding ends", func() bool { return short() == nil })
	})
}

func TestHistoryCountsTrimsAndZeros(t *testing.T) {
	Run(t, Options{Nodes: 2, Groups: 4}, func(t *testing.T, w *World) {
		w.Create("db", 8<<20)
		d := w.Program("guest").Disk("db")
		if err := errors.Join(fillUp(d, 2, 1), d.ZeroAt(3<<20, 1<<20)); err != nil {
			t.Fatal(err)
		}
		w.Snapshot("db", "full")
		if err := errors.Join(d.ZeroAt(0, 1<<20), d.Flush()); err != nil {
			t.Fatal(err)
		}
		w.Snapshot("db", "wiped")
		h, err := w.Machine(0).Admin().GetHistory(w.Ctx, manage.VDIRequest{Name: "db"})
		if err != nil {
			t.Fatal(err)
		}
		if got := []uint64{*h.Steps[0].Changed, *h.Steps[1].Changed, *h.Changed}; !slices.Equal(got, []uint64{2 << 20, 1 << 20, 0}) {
			t.Errorf("the changes are %v", got)
		}
	})
}

// Of four versions of the same blocks, only the one that the VDI still reads is encoded.
func TestFleetingDataIsNotEncoded(t *testing.T) {
	Run(t, Options{Groups: 4}, func(t *testing.T, w *World) {
		w.CreateCoded("db", 4<<20, state.Coding{Data: 2, Parity: 1})
		w.Propose(&state.Command{Set: &state.Set{Key: "encode-after", Value: "90s"}})
		d := w.Program("guest").Disk("db")
		w.setRule("db", "120 minutely", "")
		for round := range byte(4) {
			if err := fillUp(d, 2, 1+round); err != nil {
				t.Fatal(err)
			}
			nextMinute()
		}
		time.Sleep(time.Minute)
		footprints, err := w.Machine(0).Admin().Footprints(w.Ctx, true)
		var stored []uint64
		for _, s := range w.Map().Snapshots("db") {
			if mib := (footprints[s.Vid].Stored + 1<<19) >> 20; mib > 0 {
				stored = append(stored, mib)
			}
		}
		if err != nil || fmt.Sprint(stored) != "[4 4 4 3]" {
			t.Errorf("the snapshots take %v MiB: %v", stored, err)
		}
	})
}

var (
	wholeDay      = flag.Bool("rewind.day", false, "TestMinutelySnapshotsStopGrowing keeps 120 snapshots, and runs for a day")
	rewindMinutes = flag.Int("rewind.minutes", 0, "TestMinutelySnapshotsStopGrowing ends after so many minutes")
)

// 100 VDIs are written every minute, and nothing grows with the time that has passed. The
// space settles later than the layers, so minute first lies well after the first deletions.
func TestMinutelySnapshotsStopGrowing(t *testing.T) {
	tier.Long(t)
	rule, first, every, last := "10 minutely", 50, 10, 90
	if *wholeDay {
		rule, first, every, last = "120 minutely, 3 hourly", 200, 60, 24*60+20
	}
	last = cmp.Or(*rewindMinutes, last)
	// The scrub rests between rounds, as it does outside tests. Otherwise it rereads all tables
	// without a pause, which takes half of the CPU time.
	rests := func(_ *Machine, o *daemon.Options) { o.Node.Store.ScrubPeriod = 0 }
	Run(t, Options{Groups: 4, Setup: rests}, func(t *testing.T, w *World) {
		p, streams := w.Program("guests"), []*vdi.Stream{}
		for i := range 100 {
			name := fmt.Sprint("vm", i)
			w.Create(name, 4<<20)
			w.setRule(name, rule, "")
			streams = append(streams, vdi.NewStream(w.Ctx, p.Disk(name).Disk))
		}
		var settled [4]int64
		for minute, block := 1, make([]byte, 4096); minute <= last; minute++ {
			index := w.Map().Index
			for _, s := range streams {
				if _, err := s.WriteAt(block[:512], int64(minute%8)*4096); err != nil {
					t.Fatal(err)
				}
			}
			block[0]++
			time.Sleep(time.Until(time.Now().Truncate(time.Minute).Add(80 * time.Second)))
			if minute < first || (minute-first)%every != 0 {
				continue
			}
			m, store := w.Map(), w.Machine(0).Node().Stores()[0]
			store.Checkpoint()
			now := [4]int64{int64(len(m.VDIs)), store.Space().Used, int64(m.Freeing()), int64(m.Index - index)}
			if t.Logf("minute %d: layers, bytes on a drive, backlog, commands: %v", minute, now); minute == first {
				settled = now
			}
			for i := range now {
				if now[i] > settled[i]+settled[i]/10+1 {
					t.Errorf("minute %d has %v, and minute %d had %v", minute, now, first, settled)
				}
			}
		}
	})
}

// No step of a snapshot waits for a timer: neither a report that comes before the leader has seen
// the snapshot begin, nor a write that comes before a replica has seen it end.
func TestSnapshotsPauseWritesOnlyForTheirMessages(t *testing.T) {
	Run(t, Options{Groups: 4}, func(t *testing.T, w *World) {
		w.Create("db", 4<<20)
		d, leader := w.Program("guest").Disk("db"), w.Leader()
		late := w.Others(leader, w.Machine(int(w.Map().Group(w.Map().GroupFor(w.Map().Working("db"), 0)).Primary.Node)))[0]
		w.Net.Latency(func(from, to string) time.Duration {
			if from == leader.Host && to == late.Host {
				return 2 * time.Millisecond
			}
			return 100 * time.Microsecond
		})
		var longest time.Duration
		for range 10 {
			go w.Try(time.Minute, &state.Command{CloseVDI: &state.CloseVDI{Name: "db"}})
			for end := time.Now().Add(107 * time.Millisecond); time.Now().Before(end); time.Sleep(time.Millisecond) {
				began := time.Now()
				if _, err := d.WriteAt(make([]byte, 4096), 0); err != nil {
					t.Fatal(err)
				}
				longest = max(longest, time.Since(began))
			}
		}
		if t.Logf("the longest write took %v", longest); longest > 25*time.Millisecond || len(w.Map().Snapshots("db")) != 10 {
			t.Errorf("%d snapshots, and a write that took %v", len(w.Map().Snapshots("db")), longest)
		}
	})
}

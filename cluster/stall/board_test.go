package stall

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// rig is the board of the primary of the only group. Jobs wait for node 2, which is no member.
type rig struct {
	*Board
	mu     sync.Mutex
	m      *state.Map
	room   int64 // of that node
	silent bool
	wants  []Want
}

func run(t *testing.T, f func(r *rig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &rig{m: cluster(t)}
		r.Board = New(Config{
			Self: func() state.Member { return r.agreed().Groups[0].Primary },
			Map:  r.agreed,
			Ask: func(_ context.Context, _ state.NodeID, q Query) ([]int64, error) {
				r.mu.Lock()
				defer r.mu.Unlock()
				if r.wants = q.Wants; r.silent {
					return nil, errors.New("no answer")
				}
				return []int64{r.room}, nil
			},
		})
		go r.Run(t.Context())
		f(r)
	})
}

func apply(t *testing.T, m *state.Map, cmd state.Command) *state.Map {
	m, res := m.Apply(m.Index+1, &cmd)
	if res.Code != state.OK {
		t.Fatal(res.Error)
	}
	return m
}

func cluster(t *testing.T) *state.Map {
	m := state.New()
	for i := range 3 {
		r := &state.Register{UUID: fmt.Sprint("n", i), Zone: fmt.Sprint(i), Inc: 1}
		if i < 2 {
			r.VNodes = state.DefaultVNodes
		}
		m = apply(t, m, state.Command{Register: r})
		m = apply(t, m, state.Command{InService: &state.InService{Members: []state.Member{{Node: state.NodeID(i), Inc: 1}}}})
	}
	return apply(t, m, state.Command{Format: &state.Format{Cluster: "c", Copies: 2, PGs: 1, Level: state.NewestLevel}})
}

func (r *rig) agreed() *state.Map {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.m
}

func (r *rig) set(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f()
}

// change makes a new map.
func (r *rig) change(f func(*state.Map)) {
	r.set(func() {
		m := *r.m
		f(&m)
		r.m = &m
	})
}

// target makes a node the group's only target beside the primary.
func (r *rig) target(id state.NodeID) {
	r.change(func(m *state.Map) {
		g := *m.Groups[0]
		g.Target = []state.NodeID{g.Primary.Node, id}
		m.Groups = []*state.Group{&g}
	})
}

// fail lets a task fail whenever it is ready for a while, and counts the attempts.
func (r *rig) fail(task Task, err error, d time.Duration) (attempts int) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(pauseMin) {
		if r.Ready(task) {
			r.Done(task, err)
			attempts++
		}
	}
	return attempts
}

// rest is how long it takes until a task is ready.
func (r *rig) rest(task Task) time.Duration {
	began := time.Now()
	for !r.Ready(task) {
		time.Sleep(100 * time.Millisecond)
	}
	return time.Since(began)
}

var (
	encoder = Task{Job: health.Encoder}
	full    = On(fmt.Errorf("store shard: %w", syscall.ENOSPC), 2)
)

func TestH5PausesDouble(t *testing.T) {
	for _, c := range []struct {
		job     health.Job
		err     error
		longest time.Duration
	}{
		{health.Encoder, full, pauseMax},
		{health.Resync, full, urgentPauseMax},
		{health.Transfer, For(health.ForTurn, errors.New("later")), turnPauseMax},
	} {
		run(t, func(r *rig) {
			task := Task{Job: c.job}
			r.target(2)
			for want, i := pauseMin, 0; i < 14; want, i = min(2*want, c.longest), i+1 {
				r.Done(task, c.err)
				r.Done(task, c.err) // a second error of one attempt
				if got := r.rest(task); got != want {
					t.Fatalf("%s: pause %d is %v, want %v", c.job, i, got, want)
				}
			}
			r.Done(task, nil)
			if r.Done(task, c.err); r.rest(task) != pauseMin {
				t.Errorf("%s: a success does not reset the pause", c.job)
			}
		})
	}
}

func TestH5AChangedCauseEndsTheRest(t *testing.T) {
	for name, change := range map[string]func(*rig){
		"room":       func(r *rig) { r.set(func() { r.room += gainMin }) },
		"a node":     func(r *rig) { r.change(func(m *state.Map) { m.Nodes = slices.Clone(m.Nodes) }) },
		"the group":  func(r *rig) { r.change(func(m *state.Map) { m.Groups = []*state.Group{new(*m.Groups[0])} }) },
		"fill-limit": func(r *rig) { r.change(func(m *state.Map) { m.Settings.FillLimit = 95 }) },
	} {
		run(t, func(r *rig) {
			r.fail(encoder, full, 9*time.Minute)
			r.change(func(m *state.Map) { m.Index++ })
			r.set(func() { r.room -= 1 << 30 })
			if n := r.fail(encoder, full, time.Minute); n > 0 {
				t.Errorf("%s: %d attempts without a reason", name, n)
			}
			if change(r); r.rest(encoder) > PollPeriod+100*time.Millisecond {
				t.Errorf("%s has changed, and the task rests on", name)
			}
		})
	}
	run(t, func(r *rig) {
		r.set(func() { r.silent = true })
		r.fail(encoder, On(For(health.ForNode, errors.New("no answer")), 2), 9*time.Minute)
		if r.set(func() { r.silent = false }); r.rest(encoder) > PollPeriod+100*time.Millisecond {
			t.Error("the node answers again, and the task rests on")
		}
	})
}

func TestATransferIsNotWokenByItsOwnCleanup(t *testing.T) {
	run(t, func(r *rig) {
		task, attempts := Task{Job: health.Transfer}, 0
		for end := time.Now().Add(time.Hour); time.Now().Before(end); attempts++ {
			r.set(func() { r.room = 0 })
			time.Sleep(5 * time.Second)
			r.Done(task, full)
			time.Sleep(3 * time.Second)
			r.set(func() { r.room = 1 << 30 })
			r.rest(task)
		}
		if attempts > 20 {
			t.Errorf("%d attempts in an hour", attempts)
		}
	})
	run(t, func(r *rig) { // others take the room that it was woken for
		task := Task{Job: health.Transfer}
		r.fail(task, full, 9*time.Minute)
		for _, room := range []int64{10 << 30, 5 << 30} {
			if r.set(func() { r.room = room }); r.rest(task) > PollPeriod+100*time.Millisecond {
				t.Errorf("it rests on with %d bytes of room", room)
			}
			r.set(func() { r.room = 0 })
			r.fail(task, full, 10*time.Second)
		}
	})
}

func TestH5StallsArePublishedWhileTheyHold(t *testing.T) {
	run(t, func(r *rig) {
		began, want := time.Now(), Want{Job: health.Encoder, Bytes: 7}
		r.fail(encoder, Needs(full, want), 2*time.Second)
		if list := r.Stalls(); len(list) > 0 {
			t.Errorf("a short failure is published: %+v", list)
		}
		r.set(func() {
			if len(r.wants) > 0 {
				t.Error("room is wanted before the balancer had its chance")
			}
		})
		r.fail(encoder, Needs(full, want), time.Hour)
		stall := health.Stall{Job: health.Encoder, For: health.ForSpace, On: health.OfNode(2), Since: began, Detail: full.Error()}
		if list := r.Stalls(); !slices.Equal(list, []health.Stall{stall}) {
			t.Errorf("the stalls are %+v", list)
		}
		r.set(func() {
			if !slices.Equal(r.wants, []Want{want}) {
				t.Errorf("the node was asked for %+v", r.wants)
			}
		})
		r.change(func(m *state.Map) { m.Nodes = slices.Clone(m.Nodes) })
		time.Sleep(lapseAfter + 2*PollPeriod)
		if list := r.Stalls(); len(list) > 0 {
			t.Errorf("a task that is not tried any more is published: %+v", list)
		}
	})
}

func TestH5SilentWorkIsUnexplained(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := apply(t, cluster(t), state.Command{CreateVDI: &state.CreateVDI{Name: "vm", Size: 1 << 20}})
		m = apply(t, m, state.Command{DeleteVDI: &state.DeleteVDI{Name: "vm", Purge: true}})
		b := New(Config{Self: func() state.Member { return m.Groups[0].Primary }, Map: func() *state.Map { return m }})
		task := Task{Job: health.Collector}
		expect := func(after time.Duration, want ...health.Reason) {
			t.Helper()
			time.Sleep(after)
			if got := b.Stalls(); !slices.EqualFunc(got, want, func(s health.Stall, r health.Reason) bool { return s.For == r }) {
				t.Errorf("the stalls are %+v, want %v", got, want)
			}
		}
		expect(0)
		expect(patience, health.Unexplained)
		b.Progress(task)
		expect(patience - time.Second)
		b.Done(task, errors.New("a bad block"))
		expect(publishAfter, health.ForRepair)
		expect(patience, health.Unexplained)
	})
}

func FuzzParseQuery(f *testing.F) {
	seed, _ := json.Marshal(Query{1, []Want{{health.Transfer, 2, 3, 4, true}}})
	f.Add(seed)
	f.Add([]byte(`{"wants":[{"bytes":-1}]}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		q, _ := ParseQuery(b)
		sum := int64(0)
		for _, w := range q.Wants {
			if sum += w.Bytes; w.Bytes <= 0 || sum < 0 {
				t.Fatalf("accepted %+v", q)
			}
		}
	})
}

// Nothing tries that resync again, so its stall would ask for a new drive for half a minute.
func TestH5AFormerTargetStallsNothing(t *testing.T) {
	run(t, func(r *rig) {
		r.target(2)
		r.fail(Task{Job: health.Resync}, full, 2*publishAfter)
		if len(r.Stalls()) != 1 {
			t.Fatalf("the stalls are %v", r.Stalls())
		}
		if r.target(1 - r.agreed().Groups[0].Primary.Node); len(r.Stalls()) != 0 {
			t.Errorf("with another target, the stalls are %v", r.Stalls())
		}
	})
}

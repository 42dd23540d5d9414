package world

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore/vfs/simfs"
)

var (
	troubleSeeds = flag.Int("troubles", 4, "how many seeds of TestTroubles")
	troubleFirst = flag.Uint64("troubles.first", 1, "the first")
	troubleSteps = flag.Int("troubles.steps", 12, "steps of each")
)

// TestTroubles: nodes are stopped, killed, replaced, emptied and filled, and their network is
// crippled, in any order, one or two at a time. After each step all works that can work, and
// `cluster info` says what docs/operate/troubleshooting.md has for it. In the end everything
// that was written is there.
func TestTroubles(t *testing.T) {
	for i := range *troubleSeeds {
		seed := *troubleFirst + uint64(i)
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			Run(t, Options{Nodes: 4, Disks: 2, Seed: seed}, func(t *testing.T, w *World) {
				w.Create("alpha", probes*client.ObjectSize)
				w.Propose(&state.Command{Set: &state.Set{Key: "rebuild-after", Value: "20s"}})
				s := &troubles{World: w, r: rand.New(rand.NewPCG(seed, 0)), disk: w.Program("guest").Disk("alpha")}
				for i := range s.may {
					s.may[i] = []byte{0}
				}
				s.check()
				for range *troubleSteps {
					if len(s.now) == 2 || len(s.now) == 1 && s.r.IntN(2) == 0 {
						s.mend(s.r.IntN(len(s.now)))
					} else {
						s.begin()
					}
					s.check()
				}
				for len(s.now) > 0 {
					s.mend(0)
				}
				s.check()
				w.Whole()
			})
		})
	}
}

// probes is how many objects are written and read after each step.
const probes = 16

type troubles struct {
	*World
	r    *rand.Rand
	disk *Disk
	now  []trouble

	may    [probes][]byte       // what each object may hold: a write that is refused may be in or not
	writes [probes]<-chan error // that have no answer yet
	stamp  byte
}

// trouble is what is wrong with a machine.
type trouble struct {
	name string
	m    *Machine
	down bool // its daemon does not run
	over func()
}

func (s *troubles) begin() {
	free := slices.DeleteFunc(slices.Clone(s.Machines()), func(m *Machine) bool {
		return slices.ContainsFunc(s.now, func(x trouble) bool { return x.m == m })
	})
	m := free[s.r.IntN(len(free))]
	x := trouble{m: m, over: s.Net.HealAll}
	between := func(f func(from, to string)) {
		for _, o := range s.Others(m) {
			f(m.Host, o.Host)
			f(o.Host, m.Host)
		}
	}
	kind := s.r.IntN(10)
	if kind >= 6 && slices.ContainsFunc(s.now, func(x trouble) bool { return strings.HasPrefix(x.name, "network") }) {
		kind -= 6 // they end together
	}
	if kind == 3 && len(s.now) > 0 { // what it has may be the only copy
		kind = 0
	}
	switch kind {
	case 0, 1, 2:
		x.name, x.down, x.over = []string{"killed", "stopped", "without power"}[kind], true, m.Start
		switch kind {
		case 0:
			m.Kill()
		case 1:
			if err := m.Stop(); err != nil {
				s.T.Error(err)
			}
		case 2:
			m.CutPower()
		}
	case 3:
		old := m.Node().Self().Node
		m.Replace()
		m.Start()
		s.T.Logf("%8v %s is replaced", s.Now().Round(time.Second), m.Host)
		s.soon("the node that was replaced can be removed", func() bool {
			// until then it counts as a voter
			r, err := s.Try(10*time.Second, &state.Command{NodeOut: &state.NodeOut{Node: old, Remove: true}})
			return err == nil && r.Code == state.OK
		})
		return
	case 4:
		x.name = "full"
		m.FS().SetRoom(simfs.RoomNone)
		x.over = func() {
			m.FS().SetRoom(simfs.RoomFree)
			s.Pass(time.Second) // others hear of it
		}
	case 5:
		x.name = "a disk less"
		if err := m.Node().RemoveDisk("/disk1"); err != nil {
			s.T.Error(err)
		}
		x.over = func() {
			s.Until(2*time.Minute, "the disk is gone", func() bool { return len(m.Node().Disks()) == 1 })
			s.Until(time.Minute, "the disk is back", func() bool { _, err := m.Node().AddDisk(s.Ctx, "/disk1"); return err == nil })
		}
	case 6:
		x.name = "network: cut off"
		m.Isolate()
	case 7:
		x.name = "network: large packets vanish"
		between(func(from, to string) { s.Net.Narrow(from, to, 1200) })
	case 8:
		x.name = "network: nobody reaches its port"
		s.Net.Block(m.Host + Port)
	case 9:
		x.name = "network: connections forgotten, and some dials refused"
		s.Net.Forget(m.Host)
		between(func(from, to string) { s.Net.Refuse(from, to, s.r.IntN(3)) })
	}
	s.now = append(s.now, x)
	s.T.Logf("%8v %s: %s", s.Now().Round(time.Second), m.Host, x.name)
}

func (s *troubles) mend(i int) {
	x := s.now[i]
	s.now = slices.Delete(s.now, i, i+1)
	s.T.Logf("%8v %s: over: %s", s.Now().Round(time.Second), x.m.Host, x.name)
	x.over()
}

// check asks a node that nothing is wrong with how the cluster is, and compares that with what a
// guest meets.
func (s *troubles) check() {
	s.T.Helper()
	asked := s.Machine(0)
	for _, m := range s.Machines() {
		if !slices.ContainsFunc(s.now, func(x trouble) bool { return x.m == m }) {
			asked = m
		}
	}
	var st manage.Status
	ask := func() bool {
		ctx, cancel := context.WithTimeout(s.Ctx, 10*time.Second) // the connection may be forgotten
		defer cancel()
		var err error
		st, err = asked.Admin().Status(ctx)
		return err == nil
	}
	well := func() bool {
		return ask() && slices.Contains([]manage.Condition{manage.Running, manage.Moving, manage.Degraded}, st.Is)
	}
	switch len(s.now) {
	case 0:
		s.soon("all is well, and said to be", func() bool { return s.WholeNow() && ask() && st.Is == manage.Running })
	case 1: // three copies, and one is away at most
		x := s.now[0]
		s.soon("the cluster works without "+x.m.Host, func() bool {
			return well() && (!x.down || st.Is != manage.Degraded || st.Next == "start "+x.m.Host+Port)
		})
	default:
		s.Pass(20 * time.Second)
		s.soon(asked.Host+" says how the cluster is", ask)
	}
	said := st
	if slow := s.probe(); len(slow) > 0 && (len(s.now) < 2 || well() && said.Is == st.Is) {
		s.Dump()
		s.T.Fatalf("%v: objects %v get no answer, and %s says: %s", s.Now(), slow, asked.Host, said.Text)
	}
	if len(s.now) == 2 {
		s.T.Logf("%8v %s: %s", s.Now().Round(time.Second), said.Is, said.Text)
	}
	if err := s.CheckCopies(true); err != nil {
		s.T.Fatal(err)
	}
}

// soon lets time pass until ok, and looks once a second: to ask how the cluster is costs something.
func (s *troubles) soon(what string, ok func() bool) {
	s.T.Helper()
	for range 120 {
		if ok() {
			return
		}
		s.Pass(time.Second)
	}
	s.Dump()
	s.T.Fatalf("%v: not soon: %s", s.Now(), what)
}

// probe writes and reads each object, and returns those that got no answer.
func (s *troubles) probe() (slow []int) {
	s.T.Helper()
	s.stamp++
	for i := range probes {
		if s.writes[i] != nil {
			continue
		}
		s.may[i] = append(s.may[i], s.stamp)
		done, data, off := make(chan error, 1), slices.Repeat([]byte{s.stamp}, client.BlockSize), int64(i)*client.ObjectSize
		go func() { _, err := s.disk.WriteAt(data, off); done <- err }()
		s.writes[i] = done
	}
	late := time.After(30 * time.Second)
	for i := range probes {
		select {
		case err := <-s.writes[i]:
			s.writes[i] = nil
			switch {
			case err == nil:
				s.may[i] = s.may[i][len(s.may[i])-1:]
			case !errors.Is(err, syscall.ENOSPC) || !slices.ContainsFunc(s.now, func(x trouble) bool { return x.name == "full" }):
				s.T.Fatalf("write object %d: %v", i, err)
			}
		case <-late:
			late = time.After(0)
			slow = append(slow, i)
		}
	}
	if len(slow) > 0 {
		return slow
	}
	for i := range probes {
		got := make([]byte, 1)
		if _, err := s.disk.ReadAt(got, int64(i)*client.ObjectSize); err != nil || !slices.Contains(s.may[i], got[0]) {
			s.T.Fatalf("object %d reads as %d, not one of %d: %v", i, got[0], s.may[i], err)
		}
		s.may[i] = []byte{got[0]}
	}
	return nil
}

package claim_test

import (
	"errors"
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

func (r rig) handOver(limit time.Duration) {
	r.Propose(&state.Command{HandoverVDI: &state.HandoverVDI{Name: "vm", For: limit}})
	r.Pass(time.Second)
}

func (g *guest) isRefused() {
	g.w.T.Helper()
	if err := g.write('X'); !errors.Is(err, syscall.ENOSPC) {
		g.w.T.Fatalf("a second writer gets %v", err)
	}
}

func TestG9GuestHasItsDiskFromTheOpenOn(t *testing.T) {
	for name, start := range map[string]func(rig) *guest{
		"qemu":             func(r rig) *guest { return r.b.mustBoot() },
		"unknown program":  func(r rig) *guest { return r.b.mustRun(unknown) },
		"beside a tool":    func(r rig) *guest { r.b.mustRun(tool); return r.b.mustBoot() },
		"after a handover": func(r rig) *guest { r.handOver(time.Hour); return r.b.mustRun(booting) },
		"unidentified": func(r rig) *guest {
			conn, err := r.Attach("far", r.b.current().address, "vm")
			if err != nil {
				r.T.Fatal(err)
			}
			return &guest{host: r.b, conn: conn}
		},
	} {
		bothWays(t, name, func(t *testing.T, r rig) {
			old := r.a.mustBoot()
			old.works(0, 'A')
			r.a.current().stop()
			r.unlocked()
			g := start(r)
			r.a.start().connect()
			old.fails()
			g.works('A', 'B')
		})
	}
}

func TestG5IdleQEMUKeepsASecondGuestOut(t *testing.T) {
	bothWays(t, "qemu", func(t *testing.T, r rig) {
		first := r.a.mustBoot()
		r.a.mustBoot().isRefused()
		first.works(0, 'A')
	})
	bothWays(t, "another reader does not", func(t *testing.T, r rig) {
		r.a.mustRun(unknown)
		r.a.mustBoot().works(0, 'A')
	})
}

// The server restarts at each point of the story in turn.
func TestG5RefusalOutlastsRestarts(t *testing.T) {
	for _, changer := range []string{"nobody", "first", "third"} {
		for at := range 3 {
			bothWays(t, fmt.Sprint(changer, at), func(t *testing.T, r rig) {
				point := func(n int) {
					if n == at {
						r.a.current().kill()
						r.a.start().connect()
					}
					r.Pass(time.Second)
				}
				first, second := r.a.mustBoot(), r.a.mustBoot()
				first.works(0, 'A')
				second.isRefused()
				if point(0); changer == "first" {
					first.works('A', 'B')
				}
				first.quit()
				if point(1); changer == "third" {
					third := r.a.mustBoot()
					third.works('A', 'B')
					point(2)
					third.works('B', 'C')
					third.quit()
				}
				if point(2); changer == "nobody" { // as after a slow migration
					second.works('A', 'B')
				} else {
					second.isRefused()
				}
			})
		}
	}
}

func TestG5RefusedGuestIsOvertakenAfterItsReconnect(t *testing.T) {
	bothWays(t, "kill", func(t *testing.T, r rig) {
		first, second := r.a.mustBoot(), r.a.mustBoot()
		first.works(0, 'A')
		second.isRefused()
		r.a.current().kill()
		r.a.start().connect()
		if err := errors.Join(first.attach(), second.attach()); err != nil {
			t.Fatal(err)
		}
		first.works('A', 'B')
		first.quit()
		r.Pass(10 * time.Second)
		second.isRefused()
	})
}

func TestG5StoppingServerStartsNoHeldWrite(t *testing.T) {
	bothWays(t, "stop", func(t *testing.T, r rig) {
		first, second := r.a.mustBoot(), r.a.mustBoot()
		first.works(0, 'A')
		done := make(chan error)
		go func() { done <- second.write('X') }()
		r.Pass(time.Second)
		r.a.current().stop()
		r.a.start().connect()
		if err := <-done; !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("the second guest writes with %v", err)
		}
		first.works('A', 'B')
	})
}

// However a guest has come to its host, a failed migration leaves it its idle disk.
func TestG6IdleGuestOutlastsTheNextHandover(t *testing.T) {
	for name, move := range map[string]func(r rig, source *guest) *guest{
		"cold": func(r rig, source *guest) *guest {
			r.b.mustBoot().quit()
			source.quit()
			r.Pass(20 * time.Second)
			return r.b.mustRun(unknown)
		},
		"source vanishes": func(r rig, source *guest) *guest {
			g := r.b.mustBoot()
			r.a.current().kill()
			source.quit()
			r.unlocked()
			r.a.start().connect()
			return g
		},
	} {
		bothWays(t, name, func(t *testing.T, r rig) {
			source := r.a.mustBoot()
			source.works(0, 'A')
			r.handOver(10 * time.Second)
			g := move(r, source)
			r.handOver(5 * time.Second)
			r.a.mustBoot().quit()
			r.Pass(10 * time.Second)
			g.works('A', 'B')
			r.b.current().stop()
			r.b.start().connect()
			g.works('B', 'C')
		})
	}
}

func TestG6SourceOutlastsARetryWithoutItsServer(t *testing.T) {
	bothWays(t, "stop", func(t *testing.T, r rig) {
		source := r.a.mustBoot()
		source.works(0, 'A')
		r.handOver(time.Minute)
		r.b.mustBoot().quit()
		r.a.current().stop()
		r.unlocked()
		r.handOver(time.Minute)
		target := r.b.mustBoot()
		r.Pass(time.Second)
		r.a.start().connect()
		source.works('A', 'B')
		target.works('B', 'C')
		source.fails()
	})
}

func TestG6FormerTargetJoinsNoNewGuest(t *testing.T) {
	run(t, world.Options{Nodes: 1, Groups: 4}, false, func(t *testing.T, r rig) {
		source := r.a.mustBoot()
		r.handOver(time.Minute)
		target := r.b.mustBoot()
		r.Propose(&state.Command{EndHandover: &state.EndHandover{Name: "vm"}})
		source.works(0, 'A')
		source.quit()
		r.unlocked()
		g := r.b.mustBoot()
		target.fails()
		g.works('A', 'B')
	})
}

func TestG6ToolIsNotTheSource(t *testing.T) {
	bothWays(t, "it has the lock", func(t *testing.T, r rig) {
		source := r.a.mustBoot()
		source.works(0, 'A')
		r.a.current().stop()
		r.unlocked()
		third := newHost(r.World, "c", false)
		defer third.current().kill()
		probe := third.mustRun(tool)
		r.handOver(time.Minute)
		target := r.b.mustBoot()
		probe.quit()
		r.Pass(time.Second)
		r.a.start().connect()
		source.works('A', 'B')
		target.works('B', 'C')
	})
	bothWays(t, "it is beside the source", func(t *testing.T, r rig) {
		source := r.a.mustBoot()
		r.a.current().stop()
		r.a.start().connect()
		r.handOver(time.Minute)
		r.b.mustBoot()
		r.a.mustRun(tool).quit()
		r.Pass(time.Second)
		source.works(0, 'A')
	})
}

func TestNV7UnusedGrantFencesNoGuest(t *testing.T) {
	const nqn = "nqn.2014-08.org.example:host"
	for _, hangs := range []bool{false, true} {
		run(t, world.Options{Nodes: 1, Groups: 4, NVMe: true}, false, func(t *testing.T, r rig) {
			g, s := r.a.mustBoot(), r.a.current()
			away, back := s.kill, func() { r.a.start().connect() }
			if hangs {
				away, back = func() { r.Net.Pause(s.address) }, func() { r.Net.Resume(s.address) }
			}
			g.works(0, 'A')
			away()
			r.unlocked()
			r.Propose(&state.Command{GrantHost: &state.GrantHost{Name: "vm", Host: nqn, UUID: "01234567-0123-0123-0123-0123456789ab"}})
			back()
			done := make(chan error, 1)
			go func() { done <- g.write('B') }()
			if r.Pass(20 * time.Second); len(done) > 0 {
				t.Fatalf("the write has not waited for the end of the grant: %v", <-done)
			}
			r.Propose(&state.Command{RevokeHost: &state.RevokeHost{Name: "vm", Host: nqn}})
			if err := <-done; err != nil {
				t.Fatal(err)
			}
			g.works('B', 'C')
		})
	}
}

// A guest writes on several connections, and comes back while an old one is still there.
func TestG5ConnectionsOfOneGuestAreOneWriter(t *testing.T) {
	bothWays(t, "two", func(t *testing.T, r rig) {
		g := r.a.mustBoot()
		g.works(0, 'A')
		again, err := r.a.connectAs(g.pid, qemu)
		if err != nil {
			t.Fatal(err)
		}
		again.works('A', 'B')
		g.works('B', 'C')
		g.conn.Close()
		r.a.mustBoot().isRefused()
		again.works('C', 'D')
	})
}

// A guest is started twice, and the second one has only read so far. The server restarts at each
// point of the story in turn.
func TestG5SecondStartDoesNotContinueOnAChangedDisk(t *testing.T) {
	for name, c := range map[string]struct {
		first, second kind
		changes       bool // the first one, after the second has started
		continues     bool // the second one
	}{
		"started twice":         {booting, booting, true, false},
		"started beside a tool": {tool, booting, true, false},
		"first is idle":         {booting, booting, false, true},
		"migration":             {booting, qemu, true, true},
	} {
		for at := range 4 {
			bothWays(t, fmt.Sprint(name, at), func(t *testing.T, r rig) {
				point := func(n int) {
					if n == at {
						r.a.current().kill()
						r.a.start().connect()
					}
					r.Pass(time.Second)
				}
				first, last := r.a.mustRun(c.first), byte('A')
				first.works(0, last)
				second := r.a.mustRun(c.second)
				point(1)
				if c.changes {
					first.works(last, 'B')
					last = 'B'
				}
				point(2)
				first.quit()
				point(3)
				if c.continues {
					second.works(last, 'C')
					return
				}
				if at%2 == 0 { // otherwise the next guest finds it still idle
					second.isRefused()
				}
				r.a.mustRun(booting).works(last, 'C')
				second.isRefused()
			})
		}
	}
}

// The first guest writes its last blocks, and ends, while the second one's first write is held.
func TestG5HeldWriteOfASecondStartIsRefused(t *testing.T) {
	bothWays(t, "shutdown", func(t *testing.T, r rig) {
		first, second := r.a.mustRun(booting), r.a.mustRun(booting)
		done := make(chan error)
		go func() { done <- second.write('X') }()
		r.Pass(time.Second)
		first.works(0, 'A')
		first.quit()
		if err := <-done; !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("the second guest writes with %v", err)
		}
	})
}

func TestG5GuestContinuesAfterAToolsChange(t *testing.T) {
	bothWays(t, "before its first write", func(t *testing.T, r rig) {
		g, importer := r.a.mustRun(booting), r.a.mustRun(tool)
		importer.works(0, 'A')
		importer.quit()
		g.works('A', 'B')
	})
}

func TestG3ClaimIsRecordedOnceThereIsSpace(t *testing.T) {
	bothWays(t, "full", func(t *testing.T, r rig) {
		fill := func(full bool) {
			r.Pass(time.Second)
			r.a.mu.Lock()
			defer r.a.mu.Unlock()
			r.a.full = full
		}
		fill(true)
		old := r.a.mustBoot()
		old.works(0, 'A')
		fill(false)
		r.Pass(time.Second)
		r.a.current().kill()
		r.unlocked()
		g := r.b.mustBoot()
		g.works('A', 'B')
		g.quit()
		r.a.start().connect()
		old.fails()
	})
}

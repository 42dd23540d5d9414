package claim_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/tier"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

var endings = map[string]func(*server){"stop": (*server).stop, "kill": (*server).kill}

func TestG1ClaimEndsWithItsGuest(t *testing.T) {
	eachWay(t, func(t *testing.T, r rig) {
		g := r.a.mustBoot()
		g.works(0, 'A')
		if s := r.writer(); s.Guest != fmt.Sprintf("qemu %d on a", g.pid) {
			t.Errorf("the session names the guest %q", s.Guest)
		}
		g.conn.Close() // its process lives on
		r.unlocked()
		g.works('A', 'B')
		r.a.current().stop()
		r.a.start().connect()
		r.Pass(time.Second)
		r.a.end(g.pid)
		r.unlocked()
		if list, _ := r.a.current().Load(); len(list) > 0 {
			t.Errorf("records are left: %+v", list)
		}
	})
}

func TestG2LostClaimStaysLost(t *testing.T) {
	for name, lose := range map[string]func(rig){
		"successor": func(r rig) { g := r.b.mustBoot(); g.works('A', 'B'); g.quit() },
		"tool":      func(r rig) { g := r.b.mustRun(tool); g.works('A', 'B'); g.quit() },
		"unlock":    func(r rig) { r.Propose(&state.Command{Unlock: &state.Unlock{Name: "vm"}}) },
		"rollback":  func(r rig) { r.rollback() },
		"recreate": func(r rig) {
			r.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "vm"}})
			r.Create("vm", 4<<20)
		},
	} {
		t.Run(name, func(t *testing.T) {
			eachWay(t, func(t *testing.T, r rig) {
				g := r.a.mustBoot()
				g.works(0, 'A')
				r.a.current().stop()
				r.unlocked()
				lose(r)
				gen := r.vm().SessGen
				for range 2 {
					r.a.start().connect()
					g.fails()
					r.a.current().kill()
				}
				if r.vm().SessGen != gen {
					t.Error("the VDI was opened for the guest that had lost it")
				}
				r.a.start() // without a cluster
				g.fails()
			})
		})
	}
}

// The server cannot connect, since it does not find its VDI.
func TestG2DeletedVDIFailsItsGuest(t *testing.T) {
	run(t, world.Options{Nodes: 1, Groups: 4}, false, func(t *testing.T, r rig) {
		g := r.a.mustBoot()
		g.works(0, 'A')
		r.a.current().stop()
		r.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "vm"}})
		r.a.start().keeper.Judge(r.Machine(0).Node().Map())
		g.fails()
	})
}

// The record is two generations behind: its server was killed before it could write it.
func TestG2ResumedGenerationsCountAsOne(t *testing.T) {
	run(t, world.Options{Nodes: 1, Groups: 4}, false, func(t *testing.T, r rig) {
		g := r.a.mustBoot()
		g.works(0, 'A')
		first, _ := r.a.current().Load()
		for fill := range byte(3) {
			r.a.current().kill()
			s := r.a.start()
			s.kill()
			r.a.records[first[0].Guest.Process] = first[0]
			r.a.start().connect()
			g.works('A'+fill, 'B'+fill)
		}
	})
}

func TestG2ClusterRefusesAStaleResume(t *testing.T) {
	run(t, world.Options{Nodes: 1, Groups: 4}, false, func(t *testing.T, r rig) {
		r.a.mustBoot().quit()
		r.unlocked()
		old, g := r.vm(), r.b.mustBoot()
		g.works(0, 'A')
		open := &state.OpenSess{Name: "vm", Client: "late", Holder: state.Member{Node: state.NoNode}, Resumes: old.SessGen, Identity: old.Identity()}
		if res, _ := r.Try(time.Minute, &state.Command{OpenSess: open}); res.Code != state.Stale {
			t.Errorf("a late request to resume: %+v", res)
		}
		g.works('A', 'B')
	})
}

func TestG3IdleGuestKeepsItsLock(t *testing.T) {
	for name, end := range endings {
		t.Run(name, func(t *testing.T) {
			eachWay(t, func(t *testing.T, r rig) {
				g := r.a.mustBoot()
				g.works(0, 'A')
				for range 3 {
					end(r.a.current())
					r.a.start().connect()
					r.Pass(time.Second)
				}
				if s := r.writer(); s == nil || s.Client != r.a.current().program.ID() {
					t.Fatalf("the restarted server does not have the VDI, but %+v", s)
				}
				if _, err := r.b.boot(); err == nil || r.rollback() != state.Busy {
					t.Fatal("the VDI can be opened elsewhere, or rolled back")
				}
				g.works('A', 'B')
			})
		})
	}
}

func TestG4RequestsWaitForTheCluster(t *testing.T) {
	eachWay(t, func(t *testing.T, r rig) {
		g := r.a.mustBoot()
		g.works(0, 'A')
		r.a.current().kill()
		r.a.start()
		done := make(chan error, 1)
		go func() { done <- g.write('B') }()
		r.Pass(reconnectDelay + 5*time.Second)
		r.a.current().stop() // it must not answer what waits
		r.a.start()
		r.Pass(5 * time.Second)
		r.a.current().connect()
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		g.works('B', 'C')
	})
}

func TestG5SecondWriterWaitsForAnAbsentGuest(t *testing.T) {
	eachWay(t, func(t *testing.T, r rig) {
		g := r.a.mustBoot()
		g.works(0, 'A')
		r.a.current().stop()
		r.a.start().connect()
		if err := r.a.mustBoot().write('X'); !errors.Is(err, syscall.ENOSPC) {
			t.Fatalf("a second guest at the same server writes: %v", err)
		}
		g.works('A', 'B')
	})
}

func TestG5FencedGuestMakesRoom(t *testing.T) {
	run(t, world.Options{Nodes: 1, Groups: 4}, false, func(t *testing.T, r rig) {
		g := r.a.mustBoot()
		g.works(0, 'A')
		r.Propose(&state.Command{Unlock: &state.Unlock{Name: "vm"}})
		r.Pass(time.Second)
		r.a.mustBoot().works('A', 'B')
		g.fails()
	})
}

// A server restarts before each step of a migration in turn. It is down during that step.
func TestG6MigrationSurvivesRestarts(t *testing.T) {
	for name, end := range endings {
		for _, side := range []string{"source", "target"} {
			t.Run(name+"/"+side, func(t *testing.T) {
				eachWay(t, func(t *testing.T, r rig) {
					source, h := r.a.mustBoot(), map[string]*host{"source": r.a, "target": r.b}[side]
					source.works(0, 'A')
					r.Propose(&state.Command{HandoverVDI: &state.HandoverVDI{Name: "vm", For: 15 * time.Second}})
					if side == "source" {
						end(h.current())
					}
					target := r.b.mustBoot()
					if side == "source" {
						h.start().connect()
					}
					restart := func() {
						end(h.current())
						r.Pass(time.Second)
						h.start().connect()
					}
					source.works('A', 'B')
					r.Pass(16 * time.Second)
					restart()
					source.works('B', 'C')
					restart()
					target.works('C', 'D')
					restart()
					source.fails()
					target.works('D', 'E')
				})
			})
		}
	}
}

func TestG6MigrationBeginsWithoutTheSourcesServer(t *testing.T) {
	for name, end := range endings {
		for way, direct := range map[string]bool{"plain": false, "direct": true} {
			t.Run(name+"/"+way, func(t *testing.T) {
				run(t, world.Options{Nodes: 1, Groups: 4}, direct, func(t *testing.T, r rig) {
					source := r.a.mustBoot()
					source.works(0, 'A')
					end(r.a.current())
					r.unlocked()
					r.Propose(&state.Command{HandoverVDI: &state.HandoverVDI{Name: "vm", For: 3 * time.Second}})
					target := r.b.mustBoot()
					r.Pass(5 * time.Second)
					r.a.start().connect()
					source.works('A', 'B')
					target.works('B', 'C')
					source.fails()
				})
			})
		}
	}
}

// libvirt also announces the migration of a guest that is off.
func TestG6HandoverOfAnUnusedVDIEnds(t *testing.T) {
	run(t, world.Options{Nodes: 1, Groups: 4}, false, func(t *testing.T, r rig) {
		g := r.a.mustBoot()
		g.works(0, 'A')
		g.quit()
		r.unlocked()
		r.Propose(&state.Command{HandoverVDI: &state.HandoverVDI{Name: "vm", For: 3 * time.Second}})
		r.Pass(5 * time.Second)
		if h := r.vm().Handover; h != nil {
			t.Errorf("the handover has stayed: %+v", h)
		}
	})
}

// The migration ends while the target's server is down, and that returns after the handover's time.
func TestG6TargetOutlastsItsHandover(t *testing.T) {
	eachWay(t, func(t *testing.T, r rig) {
		source := r.a.mustBoot()
		source.works(0, 'A')
		r.Propose(&state.Command{HandoverVDI: &state.HandoverVDI{Name: "vm", For: 3 * time.Second}})
		target := r.b.mustBoot()
		r.b.current().stop()
		source.quit()
		r.Pass(5 * time.Second)
		r.b.start().connect()
		target.works('A', 'B')
	})
}

// Nobody can send the unflushed writes of a killed node again. They must be flushed at once, also
// when the guest has ended.
func TestG7FailoverFlushes(t *testing.T) {
	run(t, world.Options{Groups: 4, LoseUnsynced: true}, true, func(t *testing.T, r rig) {
		g := r.a.mustBoot()
		g.works(0, 'A')
		if err := g.do(&client.Op{Kind: wire.KindWrite, Len: 4096, Data: block('B')}); err != nil {
			t.Fatal(err)
		}
		r.a.end(g.pid)
		r.a.current().killNode()
		// The session's expiry, or a checkpoint, would come much later.
		r.Until(3*time.Second, "the VDI is unlocked", func() bool { return r.writer() == nil })
		r.Blackout()
		got := block(0)
		if _, err := r.Program("reader").Disk("vm").ReadAt(got, 0); err != nil || got[0] != 'B' {
			t.Errorf("after a power cut the block begins with %q: %v", got[0], err)
		}
	})
}

func TestOpenWaitsOutAnUnheardHolder(t *testing.T) {
	run(t, world.Options{Nodes: 1, Groups: 4}, false, func(t *testing.T, r rig) {
		r.a.mustBoot().works(0, 'A')
		began := time.Now()
		if _, err := r.b.boot(); err == nil || time.Since(began) > time.Second {
			t.Fatalf("beside a living holder, after %v: %v", time.Since(began), err)
		}
		r.a.current().kill()
		r.Blackout()
		r.b.mustBoot().works('A', 'B')
	})
}

// Whatever happens to servers and nodes, a busy guest's requests wait. They fail only after another
// guest has had the VDI, and then always.
func TestClaimsAtRandom(t *testing.T) {
	tier.Long(t)
	for seed := range uint64(24) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			run(t, world.Options{Groups: 4}, seed%4 >= 2, func(t *testing.T, r rig) {
				random, here, there := rand.New(rand.NewPCG(seed, 0)), r.a, r.b
				g, last := here.mustBoot(), byte(0)
				var fenced []*guest
				for range 20 {
					done := make(chan error, 1)
					last++
					go func() { done <- g.write(last) }()
					time.Sleep(time.Duration(random.IntN(3000)) * time.Microsecond)
					troubles[random.IntN(len(troubles))](r, here)
					if err := <-done; err != nil {
						t.Fatal(err)
					}
					if g.works(last, last); random.IntN(5) == 0 {
						here.current().kill()
						r.unlocked()
						fenced, g = append(fenced, g), there.mustBoot()
						here.start().connect()
						here, there = there, here
					}
					for _, old := range fenced {
						old.fails()
					}
				}
			})
		})
	}
}

var troubles = []func(rig, *host){
	func(_ rig, h *host) { h.current().stop(); h.start().connect() },
	func(_ rig, h *host) { h.current().kill(); h.start().connect() },
	func(_ rig, h *host) { h.current().killNode() },
	func(r rig, _ *host) { r.Blackout() },
	func(_ rig, h *host) { // killed while it resumes
		h.current().kill()
		h.start().connect()
		time.Sleep(time.Millisecond)
		h.current().kill()
		h.start().connect()
	},
	func(r rig, h *host) {
		h.current().kill()
		s := h.start()
		r.Pass(2 * reconnectDelay)
		s.connect()
	},
}

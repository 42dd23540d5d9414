package client_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

func TestR14LapsedSessionIsOpenedAgain(t *testing.T) {
	each(t, world.Options{}, func(t *testing.T, w *world.World, c *client.Client) {
		d := open(t, c, "alpha")
		write(t, d, 0, 1)
		lapse(w)
		time.Sleep(time.Second)
		write(t, d, 0, 2)
		if n := c.Stats.Renewed.Load(); n != 1 {
			t.Errorf("renewed %d times", n)
		}
		closeAll(t, c, d)
	})
}

// TestR14OpenedByOneWhoseSessionIsOver: a client does not know yet that its session has lapsed, and
// one more user opens the disk there. If another client has it by now, he is told so. If nobody
// does, the session is opened again, for both.
func TestR14OpenedByOneWhoseSessionIsOver(t *testing.T) {
	for _, taken := range []bool{false, true} {
		run(t, world.Options{Nodes: 1}, func(t *testing.T, w *world.World) {
			c, maps := follower(w, "guest")
			first := open(t, c, "alpha")
			write(t, first, 0, 1)
			maps.stop()
			lapse(w)
			if taken {
				w.Propose(&state.Command{OpenSess: &state.OpenSess{Name: "alpha", Client: "other", Holder: state.Member{Node: state.NoNode}}})
			}
			time.AfterFunc(time.Second, func() {
				maps.goOn()
				w.Create("beta", 4<<20) // whoever waits for a map looks again
			})
			second, err := c.Open(w.Ctx, "alpha", "", client.OpenOptions{})
			switch {
			case taken && !errors.Is(err, syscall.EBUSY):
				t.Errorf("opened what another client has: %v", err)
			case !taken && err != nil:
				t.Error(err)
			case !taken:
				write(t, second, 0, 2)
				holds(t, first, 0, 2)
				second.Close(w.Ctx)
			}
			closeAll(t, c, first)
		})
	}
}

// TestR14RequestsWaitWhileOpeningAgain: a lapsed session was granted again, and the client has not
// heard it yet. What the disk is asked meanwhile is fenced: it is done afterwards, or fails if
// somebody else had the VDI.
func TestR14RequestsWaitWhileOpeningAgain(t *testing.T) {
	for _, taken := range []bool{false, true} {
		run(t, world.Options{Nodes: 1}, func(t *testing.T, w *world.World) {
			opens := 0
			c := proposer(w, "guest", func(ctx context.Context, cmd *state.Command, next proposing) (state.Result, error) {
				if cmd.OpenSess != nil {
					if opens++; opens == 2 {
						if taken {
							stranger(w)
						}
						r, err := next(ctx, cmd)
						time.Sleep(3 * time.Second)
						return r, err
					}
				}
				return next(ctx, cmd)
			})
			d := open(t, c, "alpha")
			lapse(w)
			time.Sleep(time.Second)
			done := start(d, writing(0, 1))
			time.Sleep(time.Second)
			if len(done) > 0 {
				t.Fatalf("done by a session that is over: %v", <-done)
			}
			if err := <-done; taken {
				lost(t, "write after a stranger", err)
			} else if err != nil {
				t.Error(err)
			}
			closeAll(t, c, d)
		})
	}
}

// TestR14StrangerBetweenTwoMaps: somebody else had the VDI and is gone again, in one step of the
// client's map.
func TestR14StrangerBetweenTwoMaps(t *testing.T) {
	run(t, world.Options{Nodes: 1}, func(t *testing.T, w *world.World) {
		c, maps := follower(w, "guest")
		d := open(t, c, "alpha")
		write(t, d, 0, 1)
		maps.stop()
		lapse(w)
		stranger(w)
		maps.goOn()
		lost(t, "write after a stranger", do(d, writing(0, 3)))
		// its map may have shown the stranger late, when it had asked for a session
		time.Sleep(time.Second)
		sessions(t, w, 0)
		closeAll(t, c, d)
	})
}

// TestR14StrangerWhileOpeningAgain: the map says that nobody had the VDI, but by the time the
// command is decided somebody had.
func TestR14StrangerWhileOpeningAgain(t *testing.T) {
	run(t, world.Options{Nodes: 1}, func(t *testing.T, w *world.World) {
		opens, ends := 0, 0
		c := proposer(w, "guest", func(ctx context.Context, cmd *state.Command, next proposing) (state.Result, error) {
			if cmd.OpenSess != nil {
				if opens++; opens == 2 {
					stranger(w)
				}
			}
			if cmd.CloseSess != nil {
				ends++
			}
			return next(ctx, cmd)
		})
		d := open(t, c, "alpha")
		lapse(w)
		time.Sleep(time.Second)
		lost(t, "write after a stranger", do(d, writing(0, 3)))
		time.Sleep(5 * time.Second)
		sessions(t, w, 0)
		if opens != 2 || ends != 0 {
			t.Errorf("%d openings, %d endings", opens, ends)
		}
		closeAll(t, c, d)
	})
}

// TestR14StrangerAfterALostTry: the first try to open a lapsed session again never arrived, and
// then somebody had the VDI: the generation is the one that the try would have got.
func TestR14StrangerAfterALostTry(t *testing.T) {
	run(t, world.Options{Nodes: 1}, func(t *testing.T, w *world.World) {
		opens := 0
		c := proposer(w, "guest", func(ctx context.Context, cmd *state.Command, next proposing) (state.Result, error) {
			if cmd.OpenSess != nil {
				if opens++; opens == 2 {
					stranger(w)
					return state.Result{}, errCutOff
				}
			}
			return next(ctx, cmd)
		})
		d := open(t, c, "alpha")
		lapse(w)
		time.Sleep(5 * time.Second)
		lost(t, "write after a stranger", do(d, writing(0, 3)))
		sessions(t, w, 0)
		closeAll(t, c, d)
	})
}

// TestR14OldMapDoesNotEndASession: the tender holds a map from before the session was granted.
func TestR14OldMapDoesNotEndASession(t *testing.T) {
	run(t, world.Options{Nodes: 1}, func(t *testing.T, w *world.World) {
		c := w.Program("guest").Client
		old := c.Map()
		d := open(t, c, "alpha")
		d.Follow(old)
		time.Sleep(5 * time.Second)
		write(t, d, 0, 1)
		if n := c.Stats.Renewed.Load(); n != 0 {
			t.Error("opened again for an old map")
		}
		closeAll(t, c, d)
	})
}

// TestR14OpeningAgainWhatHadNotEnded: raft answers with the very session, which nobody took.
func TestR14OpeningAgainWhatHadNotEnded(t *testing.T) {
	each(t, world.Options{Nodes: 1}, func(t *testing.T, w *world.World, c *client.Client) {
		d := open(t, c, "alpha")
		d.Lapse()
		time.Sleep(5 * time.Second)
		write(t, d, 0, 1)
		sessions(t, w, 1)
		closeAll(t, c, d)
	})
}

// TestR14LateWordOfALapse: one who saw a session end says so when it has been replaced.
func TestR14LateWordOfALapse(t *testing.T) {
	each(t, world.Options{}, func(t *testing.T, w *world.World, c *client.Client) {
		d := open(t, c, "alpha")
		late := d.LapseLater()
		lapse(w)
		time.Sleep(time.Second)
		write(t, d, 0, 1)
		late()
		time.Sleep(5 * time.Second)
		if n := c.Stats.Renewed.Load(); n != 1 {
			t.Errorf("renewed %d times", n)
		}
		holds(t, d, 0, 1)
		closeAll(t, c, d)
	})
}

// TestR14ClosedWhileOpeningAgain: what was granted to a session that is gone keeps nobody out.
func TestR14ClosedWhileOpeningAgain(t *testing.T) {
	run(t, world.Options{Nodes: 1}, func(t *testing.T, w *world.World) {
		var d *client.Disk
		c := proposer(w, "guest", func(ctx context.Context, cmd *state.Command, next proposing) (state.Result, error) {
			r, err := next(ctx, cmd)
			if cmd.OpenSess != nil && d != nil {
				d.Close(context.Background())
			}
			return r, err
		})
		d = open(t, c, "alpha")
		lapse(w)
		time.Sleep(5 * time.Second)
		sessions(t, w, 0)
		closeAll(t, c)
	})
}

// TestR14LapsedTwiceIsOpenedAgain: the first try to open a lapsed session again is granted, but the
// answer is lost, and since the client can't be heard for a while more, that one lapses too. Nobody
// else had the VDI. The cluster may have forgotten by then that it decided the first try.
func TestR14LapsedTwiceIsOpenedAgain(t *testing.T) {
	for _, others := range []int{0, 300} { // commands in the meantime
		run(t, world.Options{Nodes: 1}, func(t *testing.T, w *world.World) {
			opens := 0
			c := proposer(w, "guest", func(ctx context.Context, cmd *state.Command, next proposing) (state.Result, error) {
				if cmd.OpenSess != nil {
					if opens++; opens == 2 {
						next(ctx, cmd)
						lapse(w)
						if others > 0 {
							time.Sleep(2 * time.Minute)
						}
						for i := range others {
							w.Propose(&state.Command{ID: fmt.Sprint("other", i), Set: &state.Set{Key: "collect-speed", Value: "4096"}})
						}
						return state.Result{}, errCutOff
					}
				}
				return next(ctx, cmd)
			})
			d := open(t, c, "alpha")
			write(t, d, 0, 1)
			lapse(w)
			time.Sleep(3 * time.Minute)
			if err := flush(d); err != nil {
				t.Errorf("nobody else had the VDI: %v", err)
			}
			if opens < 3 {
				t.Errorf("%d commands to open it", opens)
			}
			sessions(t, w, 1)
			closeAll(t, c, d)
		})
	}
}

// TestR14LapsedSessionOfADeletedDisk: meanwhile the VDI was deleted, and a clone of its snapshot
// took its name. It is of the same family, and the count of its sessions is as it would be if
// nobody had had the VDI.
func TestR14LapsedSessionOfADeletedDisk(t *testing.T) {
	for _, taken := range []bool{false, true} {
		run(t, world.Options{Nodes: 1}, func(t *testing.T, w *world.World) {
			w.Snapshot("alpha", "s1")
			c := w.Program("guest").Client
			d := open(t, c, "alpha")
			identity := d.Identity()
			write(t, d, 0, 1)
			w.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "alpha", Force: true}})
			w.Propose(&state.Command{CloneVDI: &state.CloneVDI{Name: "alpha", Snap: "s1", New: "alpha"}})
			if taken {
				stranger(w)
			}
			time.Sleep(5 * time.Second)
			lost(t, "write to a disk that is gone", do(d, writing(0, 3)))
			closeAll(t, c, d)

			c = w.Program("heir").Client
			for _, readOnly := range []bool{false, true} {
				if _, err := c.Open(w.Ctx, "alpha", "", client.OpenOptions{Identity: identity, ReadOnly: readOnly}); !errors.Is(err, fs.ErrNotExist) {
					t.Errorf("another disk of the name, read-only %v: %v", readOnly, err)
				}
			}
			sessions(t, w, 0)
			w.Snapshot("alpha", "s2")
			identity = w.Map().Working("alpha").Identity()
			d, err := c.Open(w.Ctx, "alpha", "", client.OpenOptions{Identity: identity})
			if err != nil {
				t.Fatal(err)
			}
			w.Snapshot("alpha", "s3")
			if w.Map().Working("alpha").Identity() != identity {
				t.Error("a snapshot makes another disk of it")
			}
			closeAll(t, c, d)
		})
	}
}

// TestR14UnlockedWhileOpeningAgain: the client's session lapsed; between its look at the map and
// the decision an administrator unlocks the VDI (as for a client that is cut off). Unlock fences:
// whoever had it gets errors from then on, also of a shared VDI.
func TestR14UnlockedWhileOpeningAgain(t *testing.T) {
	for _, shared := range []bool{false, true} {
		// false: the first try never does, and the unlock is in the map at the next
		for _, arrives := range []bool{true, false} {
			run(t, world.Options{Nodes: 1}, func(t *testing.T, w *world.World) {
				w.Propose(&state.Command{CreateVDI: &state.CreateVDI{Name: "beta", Size: 64 << 20, Shared: shared}})
				opens := 0
				c := proposer(w, "guest", func(ctx context.Context, cmd *state.Command, next proposing) (state.Result, error) {
					if cmd.OpenSess != nil {
						if opens++; opens == 2 {
							w.Propose(&state.Command{Unlock: &state.Unlock{Name: "beta"}})
							other := w.Program("other").Disk("beta") // writes, and is done
							write(t, other.Disk, 0, 9)
							if err := other.Close(); err != nil {
								t.Error(err)
							}
							if !arrives {
								return state.Result{}, errCutOff
							}
						}
					}
					return next(ctx, cmd)
				})
				d := open(t, c, "beta")
				write(t, d, 0, 1)
				lapse(w)
				time.Sleep(5 * time.Second)
				lost(t, fmt.Sprint("write after the unlock, shared ", shared), do(d, writing(0, 3)))
				if opens < 2 {
					t.Error("never opened again")
				}
				closeAll(t, c, d)
			})
		}
	}
}

// TestR14CloseWhileTryPending: a lapsed session is being opened again, and the outcome is not
// heard; the VM goes away meanwhile.
func TestR14CloseWhileTryPending(t *testing.T) {
	run(t, world.Options{Nodes: 1}, func(t *testing.T, w *world.World) {
		opens := 0
		c := proposer(w, "guest", func(ctx context.Context, cmd *state.Command, next proposing) (state.Result, error) {
			if cmd.OpenSess != nil {
				if opens++; opens == 2 {
					return unheard(ctx, cmd, next)
				}
			}
			return next(ctx, cmd)
		})
		d := open(t, c, "alpha")
		lapse(w)
		time.Sleep(time.Second)
		d.Close(context.Background())
		time.Sleep(time.Minute)
		sessions(t, w, 0)
	})
}

// TestR14TryOfBeforeTakesNothingFromTheNextOpener: the try to open a session again was granted, its
// answer lost. The VM's connection ends and comes back before the client looks again. What it takes
// back then must not be the session of the second opening.
func TestR14TryOfBeforeTakesNothingFromTheNextOpener(t *testing.T) {
	run(t, world.Options{Nodes: 1}, func(t *testing.T, w *world.World) {
		opens, held := 0, uint64(0)
		c := proposer(w, "guest", func(ctx context.Context, cmd *state.Command, next proposing) (state.Result, error) {
			if cmd.OpenSess != nil {
				if opens++; opens == 2 {
					next(ctx, cmd)
					return state.Result{}, errCutOff
				}
			}
			r, err := next(ctx, cmd)
			if cmd.CloseSess != nil && held != 0 && w.Map().Session(held) == nil {
				t.Error("the session of a disk that is open is ended by its own client")
			}
			return r, err
		})
		d := open(t, c, "alpha")
		lapse(w)
		// the first try is over, and the next comes 500 ms after it
		time.Sleep(100 * time.Millisecond)
		d.Close(context.Background())
		d = open(t, c, "alpha")
		write(t, d, 0, 1)
		held = w.Map().Sessions[0].ID
		time.Sleep(5 * time.Second)
		write(t, d, 0, 2)
		held = 0
		closeAll(t, c, d)
	})
}

// TestR14OpenGivenUpInAnOutage: no node reaches another for 20 s. A has the VDI open; its session
// lapses then. B tries to open it during the outage and gives up after 3 s. When the cluster is
// back, nothing that B has taken back may take the VDI from A, whom nobody took anything from.
func TestR14OpenGivenUpInAnOutage(t *testing.T) {
	run(t, world.Options{}, func(t *testing.T, w *world.World) {
		a, b := w.Program("a").Client, w.Program("b").Client
		d := open(t, a, "alpha")
		write(t, d, 0, 1)
		if err := flush(d); err != nil {
			t.Fatal(err)
		}
		apart(w)
		time.Sleep(2 * time.Second)
		ctx, cancel := context.WithTimeout(w.Ctx, 3*time.Second)
		defer cancel()
		if _, err := b.Open(ctx, "alpha", "", client.OpenOptions{}); err == nil {
			t.Error("opened")
		}
		time.Sleep(15 * time.Second)
		w.Net.HealAll()
		lapse(w) // the new leader finds A's lease over
		time.Sleep(10 * time.Second)
		write(t, d, 0, 2)
		sessions(t, w, 1)
		closeAll(t, a, d)
		closeAll(t, b)
	})
}

// apart cuts all nodes off from each other.
func apart(w *world.World) {
	for _, a := range w.Machines() {
		for _, b := range w.Machines() {
			if a != b {
				w.Net.Cut(a.Host, b.Host)
			}
		}
	}
}

// TestR14CloseWithoutALeader: a VM ends while the cluster decides nothing for ten seconds. All is
// flushed. Then the VM is started on another node.
func TestR14CloseWithoutALeader(t *testing.T) {
	run(t, world.Options{Nodes: 1}, func(t *testing.T, w *world.World) {
		var until time.Time
		c := proposer(w, "guest", func(ctx context.Context, cmd *state.Command, next proposing) (state.Result, error) {
			select {
			case <-time.After(time.Until(until)):
				return next(ctx, cmd)
			case <-ctx.Done():
				return state.Result{}, context.Cause(ctx)
			}
		})
		d := open(t, c, "alpha")
		write(t, d, 0, 1)
		if err := flush(d); err != nil {
			t.Fatal(err)
		}
		until = time.Now().Add(10 * time.Second)
		if err := d.Close(w.Ctx); err == nil {
			t.Error("closed while nobody could hear of it")
		}
		time.Sleep(20 * time.Second)
		sessions(t, w, 0)
		open(t, w.Machine(0).Gateway(), "alpha")
	})
}

// With --direct, sheep-nbd takes a healthy guest back from a node that is slow.
func TestOnlyALostSessionCallsForAPerson(t *testing.T) {
	for _, resumed := range []bool{false, true} {
		run(t, world.Options{Nodes: 1}, func(t *testing.T, w *world.World) {
			c, log := logging(w)
			d := open(t, c, "alpha")
			write(t, d, 0, 1)
			if resumed {
				w.Propose(&state.Command{OpenSess: &state.OpenSess{Name: "alpha", Client: "other",
					Holder: state.Member{Node: state.NoNode}, Resumes: d.Generation(), Identity: d.Identity()}})
			} else {
				w.Propose(&state.Command{Unlock: &state.Unlock{Name: "alpha"}})
			}
			w.Until(time.Minute, "the session has ended", func() bool { return d.Err() != nil })
			if said := log.take(); strings.Contains(said, "level=ERROR") == resumed {
				t.Errorf("resumed is %v, and the log says: %s", resumed, said)
			}
			closeAll(t, c, d)
		})
	}
}

package claim_test

import (
	"errors"
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// bothWays is eachWay in a subtest.
func bothWays(t *testing.T, name string, f func(t *testing.T, r rig)) {
	t.Run(name, func(t *testing.T) { eachWay(t, f) })
}

func (r rig) stamp() string { return r.Machine(0).Node().Map().Stamp(r.vm()) }

func TestG9ProbesCostNoClaim(t *testing.T) {
	for name, end := range endings {
		bothWays(t, name, func(t *testing.T, r rig) {
			g := r.a.mustBoot()
			g.works(0, 'A')
			stamp := r.stamp()
			end(r.a.current())
			r.unlocked()
			r.b.mustRun(tool).quit()
			r.unlocked()
			stays := r.b.mustRun(tool)
			r.a.start().connect()
			g.works('A', 'B')
			stays.fails()
			if g.works('B', 'C'); r.stamp() != stamp {
				t.Errorf("the stamp was %s, and is %s", stamp, r.stamp())
			}
		})
	}
}

func TestG9ExpiredSessionOutlastsAProbe(t *testing.T) {
	run(t, world.Options{Nodes: 1, Groups: 4}, false, func(t *testing.T, r rig) {
		g := r.a.mustBoot()
		g.works(0, 'A')
		r.Net.Pause(r.a.current().address)
		r.unlocked()
		r.b.mustRun(tool).quit()
		r.Net.Resume(r.a.current().address)
		g.works('A', 'B')
	})
}

func TestG9ReturnedProbeCountsFromItsFirstChange(t *testing.T) {
	for _, writes := range []bool{false, true} {
		bothWays(t, fmt.Sprint("writes=", writes), func(t *testing.T, r rig) {
			g := r.a.mustBoot()
			g.works(0, 'A')
			r.a.current().stop()
			r.unlocked()
			probe := r.b.mustRun(tool)
			r.b.current().stop()
			r.unlocked()
			second, err := r.Program("probe").Client.Open(r.Ctx, "vm", "", client.OpenOptions{Tentative: true})
			if err != nil {
				t.Fatal(err)
			}
			second.Close(r.Ctx)
			r.b.start().connect()
			r.Pass(time.Second)
			winner, loser := g, probe
			if writes {
				probe.works('A', 'A')
				winner, loser = probe, g
			}
			r.a.start().connect()
			winner.works('A', 'B')
			loser.fails()
		})
	}
}

func TestG9DisplacedToolKeepsItsClaim(t *testing.T) {
	for _, then := range []string{"quits", "restart", "writes"} {
		bothWays(t, then, func(t *testing.T, r rig) {
			first := r.a.mustBoot()
			first.works(0, 'A')
			first.quit()
			r.unlocked()
			probe := r.b.mustRun(tool)
			r.b.current().stop()
			r.unlocked()
			g := r.a.mustRun(tool)
			r.b.start().connect()
			r.Pass(time.Second)
			gen := r.vm().SessGen
			if then == "restart" {
				r.a.current().stop()
				r.a.start().connect()
			}
			if r.Pass(20 * time.Second); r.vm().SessGen != gen {
				t.Errorf("they take turns: generation %d has become %d", gen, r.vm().SessGen)
			}
			if then == "writes" {
				probe.works('A', 'B')
				g.fails()
				return
			}
			probe.quit()
			g.works('A', 'B')
		})
	}
}

// A cloud-init image is regenerated beside its guest.
func TestG5ReaderKeepsNoToolOut(t *testing.T) {
	bothWays(t, "restart", func(t *testing.T, r rig) {
		r.a.mustBoot()
		r.a.current().stop()
		r.a.start().connect()
		r.a.mustRun(tool).works(0, 'A')
	})
}

func TestG6MigrationCarriesTheMode(t *testing.T) {
	for readOnly, want := range map[bool]error{false: syscall.ENOSPC, true: nil} {
		for _, restart := range []bool{false, true} {
			bothWays(t, fmt.Sprintf("readOnly=%v,restart=%v", readOnly, restart), func(t *testing.T, r rig) {
				source := r.a.mustBoot()
				r.Propose(&state.Command{HandoverVDI: &state.HandoverVDI{Name: "vm", For: time.Minute, ReadOnly: readOnly}})
				r.Pass(time.Second)
				r.b.mustBoot()
				source.quit()
				if r.Pass(time.Second); restart {
					r.b.current().stop()
					r.b.start().connect()
				}
				if err := r.b.mustRun(tool).write('X'); !errors.Is(err, want) {
					t.Errorf("a second program writes with %v, want %v", err, want)
				}
			})
		}
	}
}

func TestG6SourceFlushesOnlyWhatIsDurable(t *testing.T) {
	for flushed, want := range map[bool]error{true: nil, false: syscall.EIO} {
		bothWays(t, fmt.Sprint("flushed=", flushed), func(t *testing.T, r rig) {
			source := r.a.mustBoot()
			r.Propose(&state.Command{HandoverVDI: &state.HandoverVDI{Name: "vm", For: time.Minute}})
			target := r.b.mustBoot()
			if err := source.do(&client.Op{Kind: wire.KindWrite, Len: 4096, Data: block('A'), FUA: flushed}); err != nil {
				t.Fatal(err)
			}
			target.works('A', 'B')
			r.Pass(time.Second)
			if err := source.do(&client.Op{Kind: wire.KindFlush}); !errors.Is(err, want) {
				t.Errorf("the source flushes with %v, want %v", err, want)
			}
			source.fails()
		})
	}
}

// The kernel reconnects while its machine is cut off. A refused handshake would leave its requests
// waiting, and their pod could not end.
func TestG2WithdrawnTicketFailsRequests(t *testing.T) {
	for _, shared := range []bool{false, true} {
		run(t, world.Options{Nodes: 1, Groups: 4}, !shared, func(t *testing.T, r rig) {
			if shared {
				r.Propose(&state.Command{SetShared: &state.SetShared{Name: "vm", Shared: true}})
			}
			r.Propose(&state.Command{SetVDI: &state.SetVDI{Name: "vm", Attributes: []state.Attribute{{Key: []byte("a"), Value: []byte("mine")}}}})
			r.a.current().stop()
			r.a.ticket = "mine"
			r.a.start().connect()
			g := r.a.mustBoot()
			g.works(0, 'A')
			r.Propose(&state.Command{SetVDI: &state.SetVDI{Name: "vm", Remove: [][]byte{[]byte("a")}}})
			r.Pass(time.Second)
			r.a.current().killNode()
			g.conn = nil
			g.fails()
		})
	}
}

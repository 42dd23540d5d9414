package client_test

import (
	"context"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// TestR14SessionNobodyHoldsIsEnded: it does not matter how it came to be. What is open goes on.
func TestR14SessionNobodyHoldsIsEnded(t *testing.T) {
	run(t, world.Options{Nodes: 1}, func(t *testing.T, w *world.World) {
		w.Create("beta", 64<<20)
		c := w.Program("guest").Client
		d, r := open(t, c, "beta"), reader(t, w, c, "")
		none := state.Member{Node: state.NoNode}
		w.Propose(&state.Command{OpenSess: &state.OpenSess{Name: "alpha", Client: "guest", Holder: none}})
		w.Propose(&state.Command{OpenRead: &state.OpenRead{Name: "alpha", Client: "guest", Holder: none}})
		time.Sleep(time.Second)
		if got := w.Map().Sessions; len(got) != 2 {
			t.Errorf("%d sessions, not those of two open disks", len(got))
		}
		write(t, d, 0, 1)
		if n := c.Stats.Renewed.Load(); n != 0 {
			t.Errorf("%d sessions in use were ended", n)
		}
		closeAll(t, c, d, r)
	})
}

// An interrupted command closes its disk while a write is under way, and then exits.
func TestCloseFlushesAWriteThatOvertakesItsFlush(t *testing.T) {
	scripted(t, func(t *testing.T, s *script, c *client.Client, d *client.Disk) {
		write(t, d, 0, 1)
		s.on(func(r *wire.Request) time.Duration {
			if r.Kind == wire.KindFlush {
				return 200 * time.Millisecond
			}
			return 100 * time.Millisecond
		})
		start(d, writing(1, 2))
		d.Close(context.Background())
		if n := c.Stats.Retained.Load(); n != 0 {
			t.Errorf("Close has left %d bytes unflushed, and the session with them", n)
		}
	})
}

// TestR14OpenWaitsForTheEndOfTheLastSession: the cluster would grant the very session that it is
// about to end.
func TestR14OpenWaitsForTheEndOfTheLastSession(t *testing.T) {
	run(t, world.Options{Nodes: 1}, func(t *testing.T, w *world.World) {
		c := proposer(w, "guest", func(ctx context.Context, cmd *state.Command, next proposing) (state.Result, error) {
			if cmd.CloseSess != nil {
				time.Sleep(3 * time.Second)
			}
			return next(ctx, cmd)
		})
		d := open(t, c, "alpha")
		last := w.Map().Sessions[0].ID
		closed := make(chan error, 1)
		go func() { closed <- d.Close(context.Background()) }()
		time.Sleep(time.Second)
		d = open(t, c, "alpha")
		if err := <-closed; err != nil {
			t.Error(err)
		}
		if got := w.Map().Sessions; len(got) != 1 || got[0].ID == last {
			t.Fatalf("opened in the session that is being ended: %v", got)
		}
		time.Sleep(5 * time.Second)
		write(t, d, 0, 1)
		if n := c.Stats.Renewed.Load(); n != 0 {
			t.Errorf("its session was ended %d times", n)
		}
		closeAll(t, c, d)
	})
}

// TestR14CloseAndOpenAtOnce: the last Close of one session and the next Open come
// together.
func TestR14CloseAndOpenAtOnce(t *testing.T) {
	each(t, world.Options{Nodes: 1}, func(t *testing.T, w *world.World, c *client.Client) {
		for i := range 100 {
			d := open(t, c, "alpha")
			write(t, d, 0, byte(i))
			closed := make(chan error, 1)
			go func() { closed <- d.Close(context.Background()) }()
			next := open(t, c, "alpha")
			if err := <-closed; err != nil {
				t.Error(err)
			}
			holds(t, next, 0, byte(i))
			write(t, next, 0, byte(i+1))
			if err := next.Close(context.Background()); err != nil {
				t.Error(err)
			}
		}
		sessions(t, w, 0)
		if n := c.Stats.Renewed.Load(); n != 0 {
			t.Errorf("%d sessions in use were ended", n)
		}
		closeAll(t, c)
	})
}

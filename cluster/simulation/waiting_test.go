package simulation

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// The connections between two nodes break, and the first new one is refused, while nobody writes
// and every copy is needed. Then a guest writes to every group, and has its answers at once.
func TestWritesAfterARefusedRedial(t *testing.T) {
	world.Run(t, world.Options{Nodes: 2, MinCopies: 2}, func(t *testing.T, w *world.World) {
		const objects = 64
		w.Create("a", objects*objectBytes)
		g, err := w.Machine(0).Attach("guest", "a")
		if err != nil {
			t.Fatal(err)
		}
		write := func() time.Duration {
			began, done := time.Now(), make(chan error, objects)
			for i := range uint64(objects) {
				go func() {
					done <- g.Do(&client.Op{Kind: wire.KindWrite, Off: i * objectBytes, Len: blockBytes, Data: make([]byte, blockBytes)})
				}()
			}
			for range objects {
				select {
				case err := <-done:
					if err != nil {
						t.Fatal(err)
					}
				case <-time.After(time.Minute):
					w.Dump()
					t.Fatal("a write is not answered")
				}
			}
			return time.Since(began)
		}
		write()
		time.Sleep(time.Second)
		a, b := w.Machine(0).Host, w.Machine(1).Host
		w.Net.Refuse(a, b, 1)
		w.Net.Refuse(b, a, 1)
		w.Net.Reset(a, b)
		time.Sleep(5 * time.Second)
		if took := write(); took > time.Second {
			t.Errorf("the writes took %v", took)
		}
	})
}

// A write waits, since a node with a copy that it needs is down. `cluster info` asks for the
// status: it names the disk and the node. The third node stores nothing; otherwise an urgent
// rebuild would end the wait.
func TestStatusNamesWhatAWriteWaitsFor(t *testing.T) {
	world.Run(t, world.Options{Nodes: 3, Copies: 2, MinCopies: 2, Setup: world.Witnesses("n2")}, func(t *testing.T, w *world.World) {
		w.Create("a", 64*objectBytes)
		g, err := w.Machine(0).Attach("guest", "a")
		if err != nil {
			t.Fatal(err)
		}
		for i := range uint64(64) { // zeros where nothing is would wait for nobody
			if err := g.Do(&client.Op{Kind: wire.KindWrite, Off: i * objectBytes, Len: blockBytes, Data: bytes.Repeat([]byte{1}, blockBytes)}); err != nil {
				t.Fatal(err)
			}
		}
		down := w.Machine(1)
		down.Kill()
		time.Sleep(3 * time.Second)
		done := make(chan error, 1)
		go func() { done <- g.Do(&client.Op{Kind: wire.KindZero, Len: 64 * objectBytes, FUA: true}) }()
		go func() {
			done <- g.Do(&client.Op{Kind: wire.KindWrite, Len: 64 << 10, Data: make([]byte, 64<<10)})
		}()
		time.Sleep(12 * time.Second)
		for _, m := range []*world.Machine{w.Machine(0), w.Machine(2)} {
			st, err := m.Admin().Status(w.Ctx)
			if err != nil || st.State != "waiting" || len(st.Waits) == 0 || st.Waits[0].Disk != "a" || !strings.Contains(st.Text, down.Host+world.Port) {
				t.Errorf("%s says %s: %s, %+v, %v", m.Host, st.State, st.Text, st.Waits, err)
			}
		}
		down.Start()
		for range 2 {
			if err := <-done; err != nil {
				t.Error(err)
			}
		}
		if st, err := w.Machine(0).Admin().Status(w.Ctx); err != nil || len(st.Waits) > 0 {
			t.Errorf("afterwards: %+v, %v", st, err)
		}
	})
}

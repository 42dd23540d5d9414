package world

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// A secure world requires TLS, serves its programs and guests through the end of a node, and takes
// a new node in.
func TestSecureWorld(t *testing.T) {
	Run(t, Options{Secure: true, Groups: 4}, func(t *testing.T, w *World) {
		plain := manage.NewClientOn(w.Net.Host("stranger"), w.Machine(1).Host+Port)
		defer plain.Close()
		if _, err := plain.Map(w.Ctx); err == nil {
			t.Error("a client without credentials got the map")
		}
		w.Create("a", 8<<20)
		want := bytes.Repeat([]byte{7}, 4096)
		disk := w.Program("writer").Disk("a")
		w.Machine(0).Kill()
		if _, err := disk.WriteAt(want, 0); err != nil {
			t.Fatal(err)
		}
		if err := disk.Close(); err != nil {
			t.Fatal(err)
		}
		w.Machine(0).Start()
		added := w.Add()
		added.Start()
		w.Until(time.Minute, "all nodes serve", func() bool { return w.AllServe() })
		guest, err := added.Attach("guest", "a")
		if err != nil {
			t.Fatal(err)
		}
		read := &client.Op{Kind: wire.KindRead, Len: 4096, Data: make([]byte, 4096)}
		if err := guest.Do(read); err != nil || !bytes.Equal(read.Data, want) {
			t.Errorf("the guest does not read what was written: %v", err)
		}
		w.Whole()
	})
}

func TestWorldsBeginAtEveryLevel(t *testing.T) {
	for _, o := range []Options{{Level: state.OldestLevel}, {Level: state.OldestLevel, Secure: true}} {
		t.Run(fmt.Sprint(o.Level, o.Secure), func(t *testing.T) {
			Run(t, o, func(t *testing.T, w *World) {
				for level := o.Level; level <= state.NewestLevel; level++ {
					if got := w.Map().Level(); got != level {
						t.Fatalf("the cluster is at level %d, want %d", got, level)
					}
					if level < state.NewestLevel {
						if err := w.Raise(level + 1); err != nil {
							t.Fatal(err)
						}
					}
				}
			})
		})
	}
}

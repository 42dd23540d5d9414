package world

import (
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// FuzzRescueRequest: a node in service answers any body of wire.KindRescue, and keeps serving.
// CLUSTER and UUID in a body stand for the node's own, so that requests pass the first checks.
func FuzzRescueRequest(f *testing.F) {
	for _, body := range []string{
		`{"op":"report","from":"UUID","cluster":"CLUSTER","after":1}`,
		`{"op":"preview","cluster":"CLUSTER"}`,
		`{"op":"plan","cluster":"CLUSTER","plan":{"survivors":[null,{"id":4294967295,"uuid":"UUID"}]}}`,
		`{"op":"cancel","cluster":"CLUSTER","plan":null}`,
		`{"op":["report"],"after":-1}`,
		``,
	} {
		f.Add(body)
	}
	f.Fuzz(func(t *testing.T, body string) {
		if len(body) > 4096 { // the size of frames is the concern of package wire
			t.Skip()
		}
		Run(t, Options{Nodes: 1, Groups: 4}, func(t *testing.T, w *World) {
			n, callers := w.Machine(0).Node(), wire.NewCallers(w.Net.Host("test"))
			defer callers.Close()
			meta := strings.NewReplacer("CLUSTER", n.Cluster(), "UUID", n.UUID()).Replace(body)
			if _, _, err := callers.Do(w.Ctx, n.Addr(), wire.Header{Kind: wire.KindRescue}, []byte(meta)); err != nil {
				t.Errorf("no answer: %v", err)
			}
			if w.Pass(time.Second); w.Machine(0).Node() != n || !w.AllServe() {
				t.Error("the node restarted, or does not serve")
			}
		})
	})
}

package client_test

import (
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// TestPiecesThatEndTogether: a long request goes on when all of its pieces that are under way get
// their answers in the same moment, each in a goroutine of its own.
func TestPiecesThatEndTogether(t *testing.T) {
	s := newScript(t)
	c := s.client(t, nil)
	d := open(t, c, "alpha")
	s.on(func(r *wire.Request) time.Duration {
		if r.Kind == wire.KindVacant { // no object is, so the trim goes to each
			return 0
		}
		return never
	})
	ended := false
	op := &client.Op{Kind: wire.KindTrim, Len: d.Size(), Done: func(*client.Op, *wire.Batch) { ended = true }}
	var b wire.Batch
	d.Submit(op, &b)
	for pieces := 0; !ended; {
		b.End()
		now := len(s.came())
		if now == 0 {
			t.Fatalf("nothing is under way, and %d objects were asked for", pieces)
		}
		pieces += now
		for range now {
			op.Landed(&b)
		}
		for range now {
			op.Release(&b)
		}
	}
}

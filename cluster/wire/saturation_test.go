package wire

import (
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// toiler is a handler that needs as many milliseconds for a frame as its ID says.
type toiler struct{ reports atomic.Int32 }

func (h *toiler) Closed(*Conn, error) {}
func (h *toiler) Frame(_ *Conn, f *Frame, _ *Batch) {
	if time.Sleep(time.Duration(f.ID) * time.Millisecond); f.Saturated() {
		h.reports.Add(1)
	}
}

func TestDialerLearnsOfSaturatedReaders(t *testing.T) {
	for name, c := range map[string]struct {
		kind           Kind
		first, each    uint64 // milliseconds of work for a frame, of which one comes every 10
		sender, reader bool   // who is told
	}{
		"busy":             {KindWrite, 6, 6, false, false},
		"one long pause":   {KindWrite, 500, 0, false, false},
		"requests":         {KindWrite, 9, 9, true, false},
		"answers":          {KindRead | KindAnswer, 9, 9, false, true},
		"acknowledgements": {KindAcks, 9, 9, false, true},
		"control":          {KindCommand, 9, 9, false, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			var sender, reader toiler
			ours, theirs := net.Pipe()
			conn := NewConn(ours, &sender)
			conn.Start()
			defer conn.Close(nil)
			NewConn(theirs, &reader).Start()
			for i, work := 0, c.first; i < 100; i, work = i+1, c.each {
				conn.Send(&Header{Kind: c.kind, ID: work}, nil, nil, nil)
				conn.Flush()
				time.Sleep(10 * time.Millisecond)
			}
			if s, r := sender.reports.Load(), reader.reports.Load(); s > 0 != c.sender || r > 0 != c.reader {
				t.Errorf("%s: the sender got %d reports, and the reader %d", name, s, r)
			}
		})
	}
}

func TestSpreadDoublesAndHalves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s Spread
		got := []Lanes{s.Lanes()}
		for range 4 {
			s.Widen(6)
			s.Widen(6) // another reader's report of the same time
			time.Sleep(time.Second)
			got = append(got, s.Lanes())
		}
		for range 3 {
			time.Sleep(spreadFor)
			got = append(got, s.Lanes())
		}
		if !slices.Equal(got, []Lanes{1, 2, 4, 6, 6, 3, 1, 1}) {
			t.Errorf("the lanes were %v", got)
		}
	})
}

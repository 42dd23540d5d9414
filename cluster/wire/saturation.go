package wire

import "time"

// flagSaturated, on the answer to a ping that was never sent, tells the end that has dialed that a
// reader of the connection has little time left.
const flagSaturated = 32

// A reader is saturated if it waits for less than a quarter of the time, in several windows in a
// row. A single long pause makes only one window.
const (
	saturationWindow  = 100 * time.Millisecond
	saturationWindows = 3
)

// saturation measures how much of its time a connection's reader waits for frames.
type saturation struct {
	began  time.Time // the present window
	waited time.Duration
	busy   int // windows in a row
}

// note takes a read that has just ended, and reports whether the reader is found saturated now.
func (s *saturation) note(now time.Time, waited time.Duration) bool {
	s.waited += waited
	passed := now.Sub(s.began)
	if passed < saturationWindow {
		return false
	}
	if s.busy++; s.began.IsZero() || s.waited >= passed/4 {
		s.busy = 0
	}
	s.began, s.waited = now, 0
	return s.busy > 0 && s.busy%saturationWindows == 0
}

// fill reads more bytes, and reports a saturated reader of the data path (R30).
func (l *readLoop) fill() error {
	began := time.Now()
	if err := l.r.fill(); err != nil {
		return err
	}
	var waited time.Duration
	if l.socket == nil || l.socket.waited { // otherwise the time went to copying and decrypting
		waited = time.Since(began)
	}
	if l.socket != nil {
		l.socket.waited = false
	}
	if kind := l.last &^ KindAnswer; l.load.note(began.Add(waited), waited) && kind != 0 && kind < KindPropose && kind != KindPing {
		l.c.tellDialer(l.last, flagSaturated, &l.b)
	}
	return nil
}

// Saturated reports whether a frame is the report of a saturated reader.
func (f *Frame) Saturated() bool { return f.Kind == KindPing|KindAnswer && f.Flags&flagSaturated != 0 }

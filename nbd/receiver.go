package nbd

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"time"
)

// receiver reads what the client sends, and ends connections whose clients stop in the middle of a
// request.
type receiver struct {
	input
	c *Conn

	arrived    time.Time // when something came last
	stalled    bool      // a deadline runs for the rest of a request
	sinceStall int       // bytes that came since it was set
	drained    bool      // Shutdown's wake-up was seen

	received   uint64 // bytes of the transmission phase that were read
	nextHeader uint64 // where in them the next request begins
}

// aheadMax is how much of what follows a large payload is read along with it; directMin is from
// where a payload is large.
const (
	aheadMax  = 4 << 10
	directMin = 32 << 10
)

// begin takes over from the handshake, which may have read requests along with the client's last
// option.
func (in *receiver) begin(c *Conn, rest *bufio.Reader) {
	in.c, in.size, in.waits, in.arrived = c, c.srv.cfg.ReadBuffer, in.stall, time.Now()
	if n := rest.Buffered(); n > 0 {
		space, _ := in.space()
		in.w, _ = rest.Read(space[:n])
		in.received = uint64(in.w)
	}
}

// consumed is how many of the received bytes the reader has taken.
func (in *receiver) consumed() uint64 { return in.received - uint64(in.buffered()) }

// fill reads until n bytes are buffered.
func (in *receiver) fill(n int) error {
	for in.buffered() < n {
		if err := in.read(); err != nil {
			if errors.Is(err, io.EOF) && in.buffered() > 0 {
				return errCutShort
			}
			return err
		}
	}
	return nil
}

// read has the gate end its batch, so that what has arrived is answered, and takes what is there,
// or comes.
func (in *receiver) read() error {
	c := in.c
	c.gate.push()
	c.gate.readOn()
	n, err := c.tr.tryRead(&in.input)
	if err == errAgain {
		n, err = in.await()
	}
	if err != nil {
		return in.failed(err)
	}
	in.arrived = time.Now()
	in.sinceStall += n
	in.received += uint64(n)
	k := in.filled(n)
	if in.dst != nil {
		in.dst = in.dst[k:]
	}
	return nil
}

// await reads what comes.
func (in *receiver) await() (int, error) {
	c := in.c
	if c.gate.kept.first != nil {
		if n, err := in.linger(); err != errAgain {
			return n, err
		}
	}
	if !c.tr.blind() { // nothing was there: what comes is fresh
		if err := c.gate.caughtUp(); err != nil {
			return 0, err
		}
	}
	asleep := time.Now()
	n, err := c.tr.read(&in.input)
	if c.tr.blind() && time.Since(asleep) > time.Millisecond { // it waited
		c.gate.late = false
	}
	return n, err
}

// linger gives what is on its way a moment to come: a client that left may have sent more than the
// socket holds, and its kernel sends the rest, and the end of the stream, as we make room.
func (in *receiver) linger() (int, error) {
	for range 10 {
		time.Sleep(lateAfter / 10)
		if n, err := in.c.tr.tryRead(&in.input); err != errAgain {
			return n, err
		}
	}
	return 0, errAgain
}

// failed decides what a failed read means: nil to try again.
func (in *receiver) failed(err error) error {
	life := &in.c.life
	if !timedOut(err) {
		return err
	}
	if why := life.cause(); why != nil {
		return why
	}
	if !life.draining.Load() {
		return fmt.Errorf("the client stopped in the middle of a request: %w", err)
	}
	if in.drained || life.quiet.Load() {
		return errDraining
	}
	// The first deadline was only Shutdown waking us. What comes within a moment is still answered.
	in.drained = true
	in.until(time.Now().Add(in.c.srv.cfg.DrainTimeout))
	return nil
}

// payload reads exactly len(dst) bytes: what is buffered is copied, the rest goes straight to its
// place.
func (in *receiver) payload(dst []byte) error {
	n := min(len(dst), in.buffered())
	if n > 0 {
		copy(dst, in.next(n))
		dst = dst[n:]
	}
	if len(dst) == 0 {
		return nil
	}
	in.dst, in.ahead = dst, in.size
	if len(dst) >= directMin {
		in.large = true
		in.ahead = min(aheadMax, in.size)
	}
	defer func() { in.dst = nil }()
	for len(in.dst) > 0 {
		if err := in.read(); err != nil {
			return withinRequest(err)
		}
	}
	return nil
}

// discard skips a payload that nobody wants.
func (in *receiver) discard(n uint64) error {
	for n > 0 {
		if in.buffered() == 0 {
			if err := in.fill(1); err != nil {
				return withinRequest(err)
			}
		}
		k := min(n, uint64(in.buffered()))
		in.next(int(k))
		n -= k
	}
	return nil
}

// errCutShort is the end of the stream where it should not be: the client has left all the same.
var errCutShort = fmt.Errorf("nbd: the connection ended within a request: %w", io.EOF)

func withinRequest(err error) error {
	if errors.Is(err, io.EOF) {
		return errCutShort
	}
	return err
}

// stallBytes is what must come of a long request until its date, for a later one: who sends that
// slowly goes on, who trickles does not.
const stallBytes = 256 << 10

// stall gives a client that stopped in the middle of a request a last date; unstall lifts it.
func (in *receiver) stall() {
	if in.stalled && in.sinceStall < stallBytes || in.c.life.draining.Load() {
		return
	}
	in.stalled, in.sinceStall = true, 0
	in.until(time.Now().Add(in.c.srv.cfg.StallTimeout))
}

func (in *receiver) unstall() {
	if in.stalled {
		in.stalled = false
		if !in.drained { // else the date is the drain's
			in.until(time.Time{})
		}
	}
}

// until sets the reader's deadline, unless somebody wants it awake: that wish must not be
// overwritten.
func (in *receiver) until(at time.Time) {
	c := in.c
	_ = c.tr.setReadDeadline(at)
	if c.life.broken() || c.life.draining.Load() && !in.drained {
		_ = c.tr.setReadDeadline(past)
	}
}

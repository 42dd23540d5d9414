package wire

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"
)

// Calls has the questions that are open on a connection, and whom to tell their answers. Safe for
// concurrent use; the zero value has none.
type Calls struct {
	mu   sync.Mutex // guards what follows
	open Pending[call]
}

type call struct {
	until time.Time // zero: for ever
	done  func(a *Frame, b *Batch)
}

// Add takes in a question and returns the id to send it with. The answer is late after until; the
// zero time sets no limit. done is called with the answer, or with nil when there will be none.
func (c *Calls) Add(until time.Time, done func(a *Frame, b *Batch)) (id uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.open.Add(call{until, done})
}

// Answer passes an answer on, unless its question was given up.
func (c *Calls) Answer(f *Frame, b *Batch) {
	c.mu.Lock()
	q, ok := c.open.Take(f.ID)
	c.mu.Unlock()
	if ok {
		q.done(f, b)
	}
}

// Late says whether any answer is late.
func (c *Calls) Late(now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for q := range c.open.All() {
		if q.late(now) {
			return true
		}
	}
	return false
}

func (q *call) late(now time.Time) bool { return !q.until.IsZero() && now.After(q.until) }

// GiveUp ends the questions whose answers are late, or all questions.
func (c *Calls) GiveUp(now time.Time, all bool) {
	c.mu.Lock()
	list := slices.Collect(c.open.TakeIf(func(q call) bool { return all || q.late(now) }))
	c.mu.Unlock()
	var b Batch
	for _, q := range list {
		q.done(nil, &b)
	}
	b.End()
}

// forget drops a question for whose answer nobody waits.
func (c *Calls) forget(id uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.open.Take(id)
}

func (c *Calls) any() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.open.Len() > 0
}

// Caller is a connection for asking one thing at a time and waiting for it: the control plane's.
// Safe for concurrent use.
type Caller struct {
	conn  *Conn
	calls Calls

	mu  sync.Mutex // guards what follows
	err error
	// owed is since when the node has said nothing while a question was open; zero: none is open.
	owed time.Time
}

// silenceMax is how long a node may say nothing. Whoever gives up waiting later than that also ends
// the connection: a firewall may have forgotten it, and the next question needs another one.
const silenceMax = 2 * time.Second

// DialCaller opens a connection to addr for requests.
func DialCaller(n Network, addr string, timeout time.Duration) (*Caller, error) {
	c := &Caller{}
	conn, err := DialFrames(n, addr, timeout, c)
	if err != nil {
		return nil, err
	}
	c.conn = conn
	conn.Start()
	return c, nil
}

// Do sends a request and waits for its answer: the answer's header and copies of its meta and data.
// An answer with any status is no error here.
func (c *Caller) Do(ctx context.Context, h Header, meta, data []byte) (Header, []byte, []byte, error) {
	ch := make(chan *Frame, 1)
	c.mu.Lock()
	if c.err != nil {
		c.mu.Unlock()
		return Header{}, nil, nil, c.err
	}
	h.ID = c.calls.Add(time.Time{}, func(a *Frame, _ *Batch) { ch <- a.Clone() })
	if c.owed.IsZero() {
		c.owed = time.Now()
	}
	c.mu.Unlock()
	c.conn.Send(&h, meta, data, nil)
	c.conn.Flush()
	select {
	case a := <-ch:
		if a == nil {
			return Header{}, nil, nil, c.Err()
		}
		return a.Header, a.Meta, a.Data, nil
	case <-ctx.Done():
		c.calls.forget(h.ID)
		c.mu.Lock()
		silent := !c.owed.IsZero() && time.Since(c.owed) >= silenceMax
		c.mu.Unlock()
		if silent {
			c.conn.Close(fmt.Errorf("%s does not respond", c.conn.RemoteAddr()))
		}
		return Header{}, nil, nil, fmt.Errorf("%s of %s: %w", h.Kind, c.conn.RemoteAddr(), context.Cause(ctx))
	}
}

// Frame takes an answer.
func (c *Caller) Frame(_ *Conn, f *Frame, b *Batch) {
	if f.Kind&KindAnswer != 0 {
		c.calls.Answer(f, b)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.owed = time.Time{}
	if c.calls.any() {
		c.owed = time.Now()
	}
}

// Closed fails what waits.
func (c *Caller) Closed(_ *Conn, err error) {
	c.mu.Lock()
	if c.err == nil {
		c.err = err
		if err == nil {
			c.err = fmt.Errorf("connection closed")
		}
	}
	c.mu.Unlock()
	c.calls.GiveUp(time.Time{}, true)
}

// Err is why the connection ended; nil while it lives.
func (c *Caller) Err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.err
}

// Close ends the connection.
func (c *Caller) Close() { c.conn.Close(fmt.Errorf("closed")) }

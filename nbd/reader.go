package nbd

import (
	"encoding/binary"
	"fmt"

	"github.com/sheepdog-go/sheepdog/internal/block"
)

// The reader: one goroutine for each connection. It takes what has arrived with one read(2), has
// the gate submit each request in it, pushes once, sends the replies that are there already, and
// reads again.

// readRequests runs until the client leaves or the connection breaks; the error says which.
func (c *Conn) readRequests() error {
	_, size := c.terms.mode.headerFormat()
	in := &c.in
	for {
		if err := in.fill(size); err != nil {
			return err
		}
		h := parseHeader(in.next(size), c.terms.mode)
		in.within, in.large = true, false
		in.nextHeader = in.consumed() + h.payload(c.terms.mode)
		if err := c.request(&h); err != nil {
			return err
		}
		in.within = false
		in.unstall()
	}
}

// request handles one request whose header was read: payload, admission, validation, submission.
func (c *Conn) request(h *header) error {
	if want, _ := c.terms.mode.headerFormat(); h.magic != want {
		return &protocolError{fmt.Sprintf("request magic %#x", h.magic)}
	}
	if h.cmd == cmdDisc {
		return errDisconnect
	}
	payload := h.payload(c.terms.mode)
	var contexts []metaContext
	var bad *refusal
	if h.cmd == cmdBlockStatus && payload > 0 {
		var err error
		if contexts, bad, err = c.statusPayload(h, payload); err != nil {
			return err
		}
		payload = 0
	} else if h.cmd == cmdBlockStatus {
		contexts = c.terms.contexts
	}
	if bad == nil {
		bad = c.terms.validate(h)
	}
	if bad == nil && c.life.draining.Load() {
		if c.srv.cfg.QuietDrain || c.life.quiet.Load() {
			return errDraining
		}
		bad = errDraining
	}
	r := getRequest(c)
	r.Op, r.Offset, r.Length, r.cookie, r.flags = Op(h.cmd), h.offset, h.length, h.cookie, h.flags
	r.start, r.contexts = c.in.arrived, contexts
	if bad != nil {
		return c.refuse(r, bad, payload)
	}
	return c.submit(r, payload)
}

// refuse answers a bad request, after skipping its payload: the client gets an error, and the
// connection stays.
func (c *Conn) refuse(r *Request, bad *refusal, payload uint64) error {
	if err := c.admit(r, requestCost); err != nil {
		r.free()
		return err
	}
	skip := 2 * uint64(c.srv.cfg.MaxPayload)
	if err := c.in.discard(min(payload, skip)); err != nil {
		c.release(r)
		return err
	}
	c.gate.accept(r)
	r.Queue(bad)
	if payload > skip {
		return &protocolError{fmt.Sprintf("a payload of %d bytes", payload)}
	}
	return nil
}

// zeroesCost is charged for what a Device has under way of a request to write zeros, at most.
const zeroesCost = 16 << 20

// submit reads the payload of a good request and gives it to the Device.
func (c *Conn) submit(r *Request, payload uint64) error {
	if r.Length == 0 && r.Op != OpFlush {
		// legal for reads and writes of no bytes, and not worth a Device's trouble
		return c.nothing(r)
	}
	cost := int64(requestCost)
	switch r.Op {
	case OpRead, OpWrite:
		cost += block.BufferBytes(r.Length)
	case OpWriteZeroes:
		if r.flags&cmdFlagNoHole != 0 {
			cost += int64(min(r.Length, zeroesCost))
		}
	case OpBlockStatus:
		cost += r.statusCost()
	}
	if err := c.admit(r, cost); err != nil {
		r.free()
		return err
	}
	if r.Op == OpRead || r.Op == OpWrite {
		r.takeBuffer()
	}
	if err := c.in.payload(r.Data[:payload]); err != nil {
		c.release(r)
		return err
	}
	r.FUA = r.flags&cmdFlagFUA != 0
	r.NoHole = r.flags&cmdFlagNoHole != 0
	r.FastZero = r.flags&cmdFlagFastZero != 0
	r.ReqOne = r.flags&cmdFlagReqOne != 0
	c.gate.accept(r)
	if r.Op == OpBlockStatus {
		r.prepareExtents()
		if !c.gate.blockStatus {
			r.Queue(nil)
			return nil
		}
	}
	c.gate.submit(r)
	return nil
}

func (c *Conn) nothing(r *Request) error {
	if err := c.admit(r, requestCost); err != nil {
		r.free()
		return err
	}
	c.gate.accept(r)
	r.Queue(nil)
	return nil
}

// statusPayload reads what a BLOCK_STATUS with a payload asks, and puts the effect length into the
// header.
//
//	| effect length 8 | context id 4 ... |
func (c *Conn) statusPayload(h *header, payload uint64) ([]metaContext, *refusal, error) {
	h.flags &^= cmdFlagPayloadLen
	if payload < 8 || payload%4 != 0 || payload > 8+4*uint64(len(c.terms.contexts)) {
		if payload > 2*uint64(c.srv.cfg.MaxPayload) {
			return nil, nil, &protocolError{fmt.Sprintf("a payload of %d bytes", payload)}
		}
		return nil, errStatusPayload, c.in.discard(payload)
	}
	if err := c.in.fill(int(payload)); err != nil {
		return nil, nil, withinRequest(err)
	}
	b := c.in.next(int(payload))
	h.length = binary.BigEndian.Uint64(b)
	var list []metaContext
	for b = b[8:]; len(b) > 0; b = b[4:] {
		id := binary.BigEndian.Uint32(b)
		if int64(id) >= int64(len(c.terms.contexts)) || containsContext(list, id) {
			return nil, errStatusPayload, nil
		}
		list = append(list, c.terms.contexts[id])
	}
	if len(list) == 0 {
		return nil, errStatusPayload, nil
	}
	return list, nil, nil
}

func containsContext(list []metaContext, id uint32) bool {
	for _, m := range list {
		if m.id == id {
			return true
		}
	}
	return false
}

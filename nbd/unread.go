package nbd

import (
	"bytes"
	"io"
	"math"
)

// discFollows says whether a client that has hung up sent a DISC that the reader did not reach.
// Linux hangs up right after its DISC, so the reader can end earlier: a reply fails, or the gate
// finds the client gone. The requests before the DISC are skipped, and none of them begins. The
// reader calls it once, after its end.
func (c *Conn) discFollows() bool {
	if !c.tr.left() {
		return false
	}
	in := &c.in
	skip, rest := in.nextHeader-in.consumed(), c.tr.unread()
	if n := in.buffered(); n > 0 {
		rest = io.MultiReader(bytes.NewReader(in.next(n)), rest)
	}
	return reachesDisc(rest, skip, c.terms.mode)
}

// reachesDisc says whether the requests that begin after skip bytes lead to a DISC.
func reachesDisc(rest io.Reader, skip uint64, mode replyMode) bool {
	magic, size := mode.headerFormat()
	for b := make([]byte, size); ; {
		if _, err := io.CopyN(io.Discard, rest, int64(min(skip, math.MaxInt64))); err != nil {
			return false
		}
		if _, err := io.ReadFull(rest, b); err != nil {
			return false
		}
		h := parseHeader(b, mode)
		if h.magic != magic || h.cmd == cmdDisc {
			return h.magic == magic
		}
		skip = h.payload(mode)
	}
}

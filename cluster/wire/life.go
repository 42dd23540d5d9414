package wire

import "time"

// A small question may be answered where no data gets through: if one machine has another MTU, the
// largest packets vanish on their way. So a sign of life is as large as data, and so is the answer
// to it. Both are the data of their frames, which nobody reads.

// lifeBytes is more than any packet has, jumbo frames included.
const lifeBytes = 9 << 10

var life = make([]byte, lifeBytes)

// Life is the data of a question that asks whether data gets through.
func Life() []byte { return life }

// LifeFor is the data of the answer to f; nil if f has no such data.
func LifeFor(f *Frame) []byte { return life[:min(len(f.Data), lifeBytes)] }

// arrivingInterval is how often a large frame that is still arriving counts as a sign of life.
const arrivingInterval = 500 * time.Millisecond

// arrival keeps a slow link from looking like a silent node (R8). A frame can take longer to cross
// it than its sender waits for a word, and so can the frames in front of a ping. They would then be
// sent again without end.
type arrival struct {
	told  time.Time // when the first frame began, or the last one was reported
	began time.Time // when the present frame began; zero: none is arriving
}

// progressed is called after each read. While a frame of the data path arrives, the end that waits
// gets answers to a ping that it never sent. Every release ignores them, but hears them.
func (a *arrival) progressed(c *Conn, r *reader, b *Batch) {
	if len(r.missing) == 0 || r.large.Kind&^KindAnswer >= KindPropose {
		return
	}
	now := time.Now()
	if a.told.IsZero() {
		a.told = now
	}
	if a.began.IsZero() {
		a.began = now
	}
	if now.Sub(a.told) < arrivingInterval {
		return
	}
	// Pings must not pass for progress: they go on while a request is lost, and among idle nodes.
	if r.large.Kind&^KindAnswer == KindPing && now.Sub(a.began) < arrivingInterval {
		return
	}
	a.told = now
	c.tellDialer(r.large.Kind, 0, b)
}

// tellDialer gives such an answer to the end that has dialed. The kind of a frame that has arrived
// here shows which end that is.
func (c *Conn) tellDialer(arrived Kind, flags uint8, b *Batch) {
	sign := Frame{Header: Header{Kind: KindPing | KindAnswer, Flags: flags}}
	if arrived&KindAnswer != 0 || arrived == KindAcks {
		c.h.Frame(c, &sign, b)
		return
	}
	c.Send(&sign.Header, nil, nil, nil)
	b.Flush(c)
}

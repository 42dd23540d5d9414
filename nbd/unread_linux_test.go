package nbd

import (
	"bytes"
	"fmt"
	"net"
	"sync"
	"testing"

	"github.com/sheepdog-go/sheepdog/tests/tier"
)

// Linux detaches a device by sending DISC and shutting the socket down at once. The server then
// often learns of the hang-up first: a reply fails, or a request waits for room.
func TestDISCBeforeAHangUp(t *testing.T) {
	tier.Slow(t)
	for _, mode := range []replyMode{simpleReplies, extendedReplies} {
		head := func(cmd uint16, length int) []byte {
			if mode == extendedReplies {
				return extRequest(cmd, 0, 1, 0, uint64(length))
			}
			return request(cmd, 0, 1, 0, uint32(length))
		}
		read, disc := head(cmdRead, 512), head(cmdDisc, 0)
		// The data of a write ends like a DISC.
		write := func(n int) []byte { return be(head(cmdWrite, n), make([]byte, n-len(disc)), disc) }
		small, large := write(512), write(2*directMin)
		for _, c := range []struct {
			name        string
			early, late []byte // what follows a read in its packet, and what comes after that
			want        bool
		}{
			{"DISC", nil, disc, true},
			{"nothing", nil, nil, false},
			{"requests and DISC", nil, be(read, small, large, read, disc), true},
			{"requests", nil, be(read, large, small), false},
			{"a write that is cut short", nil, be(head(cmdWrite, 512), disc), false},
			{"a header in two pieces", disc[:9], disc[9:], true},
			{"half a header", nil, disc[:9], false},
			{"a write in two pieces, and DISC", small[:100], be(small[100:], disc), true},
			{"a write in two pieces", small[:100], small[100:], false},
			{"a large write in two pieces, and DISC", large[:100], be(large[100:], disc), true},
			{"a large write in two pieces", large[:100], large[100:], false},
			{"no request, and DISC", nil, be(bytes.Repeat([]byte{7}, len(disc)), disc), false},
		} {
			for _, room := range []int{64, 1} {
				t.Run(fmt.Sprintf("%s/mode %d/room %d", c.name, mode, room), func(t *testing.T) {
					if got := hangUpAfter(t, mode, room, be(read, c.early), c.late); got != c.want {
						t.Errorf("Disconnected() = %v, want %v", got, c.want)
					}
				})
			}
		}
	}
}

// hangUpAfter sends late and hangs up while the Device works on the read that early begins with.
// With room for one request, that read is answered while the next one waits.
func hangUpAfter(t *testing.T, mode replyMode, room int, early, late []byte) (disconnected bool) {
	inside, goOn := make(chan struct{}), make(chan struct{})
	b := &fakeBackend{info: allCan(1 << 20), push: sync.OnceFunc(func() { close(inside); <-goOn })}
	b.submit = func(r *Request) {
		switch {
		case r.Op != OpRead:
			t.Errorf("%v began after the hang-up", r.Op)
			r.Queue(nil)
		case room == 1:
			go func() { holdUp(); r.Done(nil) }()
		default:
			r.Queue(nil)
		}
	}
	w := newRig(t, b, func(c *Config) { c.MaxRequests = room }).ready(t, "x", mode)
	w.send(early)
	<-inside
	w.send(late)
	nc := w.nc.(*net.UnixConn)
	if nc.CloseRead() != nil || nc.CloseWrite() != nil {
		t.Fatal("cannot shut the socket down")
	}
	close(goOn)
	within(t, "the device to close", func() bool { return b.closes.Load() == 1 })
	peer, _ := PeerFromContext(b.lastContext())
	return peer.Disconnected()
}

// FuzzReachesDisc: what a write carries is never taken for a DISC, and never hides one.
func FuzzReachesDisc(f *testing.F) {
	disc := request(cmdDisc, 0, 0, 0, 0)
	f.Add(uint64(0), disc)
	f.Add(uint64(1<<63), disc)
	f.Add(uint64(3), be("abc", extRequest(cmdWrite, 0, 0, 0, 1<<64-1), extRequest(cmdDisc, 0, 0, 0, 0)))
	f.Fuzz(func(t *testing.T, skip uint64, data []byte) {
		for _, mode := range []replyMode{simpleReplies, extendedReplies} {
			magic, _ := mode.headerFormat()
			if reachesDisc(bytes.NewReader(data), skip, mode) && !bytes.Contains(data[skip:], be(magic)) {
				t.Errorf("a DISC was found in %x", data)
			}
		}
		write := be(request(cmdWrite, 0, 0, 0, uint32(len(data))), data)
		if reachesDisc(bytes.NewReader(write), 0, simpleReplies) || !reachesDisc(bytes.NewReader(be(write, disc)), 0, simpleReplies) {
			t.Errorf("the payload %x was not skipped", data)
		}
	})
}

package wire

import (
	"bytes"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/tier"
)

// mapTaker reads the maps that a connection brings.
type mapTaker struct {
	r      MapReader
	frames int
	got    chan *state.Map
	err    chan error
}

func (x *mapTaker) Frame(c *Conn, f *Frame, _ *Batch) {
	x.frames++
	m, err := x.r.Frame(f)
	if err != nil {
		c.Close(err)
	} else if m != nil {
		x.got <- m
	}
}

func (x *mapTaker) Closed(_ *Conn, err error) {
	x.r.Close()
	x.err <- err
}

func mapPipe(t *testing.T) (*Conn, *mapTaker) {
	a, z := net.Pipe()
	x := &mapTaker{got: make(chan *state.Map, 1), err: make(chan error, 1)}
	from, to := NewConn(a, &echo{}), NewConn(z, x)
	from.Start()
	to.Start()
	t.Cleanup(func() { from.Close(nil); to.Close(nil) })
	return from, x
}

// largeMap takes about so many bytes.
func largeMap(size int) *state.Map {
	m := state.New()
	m.Index = 7
	for i := range size / 60 {
		m.Epochs = append(m.Epochs, state.Epoch{Epoch: uint64(i), Time: time.Unix(int64(i), 0).UTC(), Nodes: []state.NodeID{1, 2, 3}})
	}
	return m
}

func TestMapsOfEverySizeArrive(t *testing.T) {
	tier.Slow(t)
	for _, size := range []int{0, mapPartBytes / 2, 3 * mapPartBytes} {
		m := largeMap(size)
		want, err := state.EncodeMap(m)
		if err != nil {
			t.Fatal(err)
		}
		e, err := EncodeMap(m)
		if err != nil {
			t.Fatal(err)
		}
		from, to := mapPipe(t)
		for range 2 { // one after the other
			e.Send(from)
			if got, err := state.EncodeMap(<-to.got); err != nil || !bytes.Equal(got, want) {
				t.Fatalf("%d bytes: another map arrived (%v)", len(want), err)
			}
		}
		if frames := (len(want) + mapPartBytes - 1) / mapPartBytes; to.frames != 2*frames {
			t.Errorf("%d bytes: %d frames for two maps", len(want), to.frames)
		}
	}
}

// TestMapsThatBreakOff: the connection ends in the middle of a map, or brings something else.
func TestMapsThatBreakOff(t *testing.T) {
	e, err := EncodeMap(largeMap(3 << 20))
	if err != nil {
		t.Fatal(err)
	}
	from, to := mapPipe(t)
	from.Send(&Header{Kind: KindMap, Flags: FlagMore}, e.parts[0], nil, nil)
	from.Flush()
	from.Written()
	from.Close(nil)
	if err := <-to.err; err == nil || len(to.got) > 0 {
		t.Errorf("it ended well: %v", err)
	}
	e.Send(from) // it returns, although nobody reads
	from, to = mapPipe(t)
	for range 3 {
		from.Send(&Header{Kind: KindMap, Flags: FlagMore}, []byte("\x01{\"index\":1,nonsense"), nil, nil)
		from.Flush()
	}
	if err := <-to.err; err == nil || !strings.Contains(err.Error(), "decode map") {
		t.Errorf("nonsense: %v", err)
	}
}

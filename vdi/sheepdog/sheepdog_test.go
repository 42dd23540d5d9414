package sheepdog

import (
	"bytes"
	"encoding/hex"
	"io"
	"strings"
	"testing"
)

// vectors are requests as the original's clients send them, without their trailing zeros.
var vectors = map[string]Request{
	"0011010000000000000000000001000000000080020000000000000003000016": {Op: OpNew, Flags: FlagWrite, Length: 256, Size: 10 << 30, Copies: 3, Shift: 22},
	"0112010000000000000000000002":                                     {Version: 1, Op: OpLock, Flags: FlagWrite, Length: 512},
	"0002080000000000070000003812400000000000252b7c80":                 {Op: OpRead, Flags: FlagDirect, ID: 7, Length: InodeBytes, Object: KindInode.Of(0x7c2b25, 0)},
}

func TestVectors(t *testing.T) {
	for text, want := range vectors {
		var f Frame
		hex.Decode(f[:], []byte(text))
		if f.Request() != want || *want.Frame() != f {
			t.Errorf("%s reads as %+v, and %+v is sent as %x", text, f.Request(), want, *want.Frame())
		}
	}
}

func TestTGTRepeatsAnAnswer(t *testing.T) {
	want := Request{Version: 1, Op: OpRead, Flags: FlagTGT, Length: 4096, Object: KindData.Of(0x7c2b25, 9), Offset: 512}
	got := Answer{Epoch: 3, Length: 4096, Copies: 3}.Frame(want).Request()
	if got.Repair(); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func FuzzFrame(f *testing.F) {
	for _, r := range vectors {
		f.Add(r.Frame()[:])
	}
	f.Add(append(Answer{Length: 4}.Frame(Request{Op: OpRead})[:], "data"...))
	f.Add(Answer{Length: 1 << 31}.Frame(Request{Op: OpRead})[:])
	f.Fuzz(func(t *testing.T, b []byte) {
		var frame Frame
		copy(frame[:], b)
		if r := frame.Request(); r.Frame().Request() != r {
			t.Errorf("%+v changes when it is sent", r)
		}
		conn := struct {
			io.Reader
			io.Writer
		}{bytes.NewReader(b), io.Discard}
		got := make([]byte, 4)
		if a, err := Exchange(conn, Request{Op: OpRead, Length: 4}, nil, got); err == nil && (a.Length != 4 || !bytes.Equal(got, b[48:52])) {
			t.Errorf("the answer %x was taken", b)
		}
	})
}

func FuzzInode(f *testing.F) {
	f.Add(Inode{Name: "vm", Tag: "one", Size: 1 << 30, Shift: 22, Vid: 7, Frozen: 1}.Bytes()[:600])
	f.Add(bytes.Repeat([]byte{0xff}, 600))
	f.Fuzz(func(t *testing.T, b []byte) {
		var header [HeaderBytes]byte
		copy(header[:], b)
		if n := ParseInode(&header); ParseInode(n.Bytes()) != n {
			t.Errorf("%+v changes when it is sent", n)
		}
	})
}

func FuzzURL(f *testing.F) {
	known := map[string]URL{
		"sheepdog://old":                      {"old:7000", "", ""},
		"sheepdog+tcp://[::1]:7001/a%20b#one": {"[::1]:7001", "a b", "one"},
		"sheepdog:///vm":                      {},
		"sheepdog://old:0":                    {},
		"sheepdog://old/vm#":                  {},
		"sheepdog://old/vm%00x":               {},
		"sheepdog://old/vm?x":                 {},
		"nbd://old/vm":                        {},
	}
	for text := range known {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		u, err := ParseURL(text)
		if want, ok := known[text]; ok && u != want || (err == nil) != strings.Contains(u.Address, ":") {
			t.Errorf("%q: %+v, %v", text, u, err)
		}
		if name, tag, _ := ParseNames(Names(u.Name, u.Snapshot)); name != u.Name || tag != u.Snapshot {
			t.Errorf("%q is sent as %q and %q", text, name, tag)
		}
	})
}

package proto

import (
	"bytes"
	"testing"
	"testing/iotest"
)

// FuzzReader takes its input once as a stream, and once as the data of a PDU.
func FuzzReader(f *testing.F) {
	cmd := NewCommand(OpWrite, 1)
	f.Add(byte(0), Terms{}.Append(nil, ICReq))
	f.Add(byte(0), append(Terms{}.AppendCapsule(nil, &cmd, 3), 1, 2, 3))
	f.Add(byte(1), Terms{HeaderDigest: true}.AppendCompletion(nil, Completion{}))
	f.Add(byte(0x7f), make([]byte, 40000))
	f.Fuzz(func(t *testing.T, mode byte, input []byte) {
		terms := Terms{HeaderDigest: mode&1 != 0, DataDigest: mode&2 != 0, Align: mode >> 2 & 31}
		r := NewReader(iotest.HalfReader(bytes.NewReader(input)))
		r.Terms = terms
		for p, err := r.Next(); err == nil && r.Skip(p.DataLen) == nil; p, err = r.Next() {
			if len(p.Header) != headerLen(p.Type) || p.DataLen > len(input) {
				t.Fatalf("%+v", p)
			}
		}

		x := Transfer{ID: 1, Tag: 2, Offset: 3, Length: uint32(len(input))}
		stream := append(terms.AppendTransfer(nil, C2HData, 0, x), input...)
		if terms.DataDigest && len(input) > 0 {
			stream = LE.AppendUint32(stream, Digest(input))
		}
		r = NewReader(bytes.NewReader(bytes.Repeat(stream, 3)))
		r.Terms, r.Grow = terms, true
		for range 3 {
			p, err := r.Next()
			if err != nil || ParseTransfer(p.Header) != x {
				t.Fatalf("%+v, %v", p, err)
			}
			data := make([]byte, p.DataLen)
			if err := r.Data(data); err != nil || !bytes.Equal(data, input) {
				t.Fatalf("wrong data, or %v", err)
			}
		}
	})
}

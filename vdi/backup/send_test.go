package backup

import (
	"bytes"
	"errors"
	"io"
	"testing"
)

// transferStream is the sample from object 2 on, with a keepalive and a last record.
func transferStream(t testing.TB, last *record) []byte {
	h, list := sample()
	h.From, h.Needs = 2, []string{needsTransfer}
	var b bytes.Buffer
	w, err := NewWriter(&b, h)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range list[1:] {
		w.write(&record{kind: kindKeepalive})
		w.object(c.index, c.pack(encoder))
	}
	if last != nil {
		w.write(last)
	} else {
		w.End()
	}
	return b.Bytes()
}

// readTransfer returns the indexes of the objects, and nil for a good end.
func readTransfer(b []byte, want *Head, from uint64) (indexes []uint32, err error) {
	r, err := newTransferReader(bytes.NewReader(b), want, from)
	for err == nil {
		var rec *record
		if rec, err = r.next(); err == nil {
			indexes = append(indexes, rec.index)
		} else if err == io.EOF {
			return indexes, nil
		}
	}
	return indexes, err
}

func TestTransferStreams(t *testing.T) {
	want, _ := sample()
	good := transferStream(t, nil)
	if indexes, err := readTransfer(good, want, 2); err != nil || len(indexes) != 2 {
		t.Errorf("read %d: %v", indexes, err)
	}
	if _, _, err := parse(good); !errors.Is(err, ErrNewer) {
		t.Errorf("a part of a snapshot passes for a backup: %v", err)
	}
	other := *want
	other.Base = "here/8"
	if _, err := readTransfer(good, &other, 2); !errors.Is(err, ErrDamaged) {
		t.Errorf("a stream with another base: %v", err)
	}
	if _, err := readTransfer(good, want, 0); !errors.Is(err, ErrDamaged) {
		t.Errorf("a stream that skips objects: %v", err)
	}
	for n := range len(good) {
		if _, err := readTransfer(good[:n], want, 2); !Broken(err) {
			t.Fatalf("cut after %d bytes: %v", n, err)
		}
	}
	for index, unreadable := range []bool{false, true} {
		_, err := readTransfer(transferStream(t, &record{kind: kindFailure, index: uint32(index), body: []byte("why")}), want, 2)
		if !Broken(err) || errors.Is(err, ErrUnreadable) != unreadable {
			t.Errorf("failure %d: %v", index, err)
		}
	}
}

func FuzzTransfer(f *testing.F) {
	want, _ := sample()
	f.Add(transferStream(f, nil))
	f.Add(transferStream(f, &record{kind: kindFailure, body: []byte("why")}))
	f.Fuzz(func(t *testing.T, b []byte) {
		indexes, _ := readTransfer(b, want, 2)
		for i, index := range indexes {
			if index < 2 || index > 3 || i > 0 && index <= indexes[i-1] {
				t.Fatalf("objects %d", indexes)
			}
		}
	})
}

package backup

import (
	"bytes"
	"crypto/sha256"
	"hash"
)

// tally is how far a stream was written or read, record by record. Its end says the same.
type tally struct {
	sum     hash.Hash // of all bytes; nil: it is not checked
	bytes   int64
	objects uint64
	next    uint64 // the least index that the next object may have
}

func newTally(preface []byte) tally {
	t := tally{sum: sha256.New()}
	t.add(preface)
	return t
}

func (t *tally) add(parts ...[]byte) {
	for _, b := range parts {
		if t.sum != nil {
			t.sum.Write(b)
		}
		t.bytes += int64(len(b))
	}
}

// object counts one more.
func (t *tally) object(index uint32) {
	t.objects++
	t.next = uint64(index) + 1
}

// trailer is the body of the record that ends the stream here.
func (t *tally) trailer() []byte {
	return t.sum.Sum(le.AppendUint64(nil, t.objects))
}

func (t *tally) endsWith(body []byte) bool {
	if t.sum == nil {
		return len(body) == endBytes && le.Uint64(body) == t.objects
	}
	return bytes.Equal(body, t.trailer())
}

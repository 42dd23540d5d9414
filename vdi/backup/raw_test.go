package backup

import (
	"bytes"
	"encoding/base64"
	"math/rand/v2"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/client"
)

// TestOnlyRandomObjectsSkipCompression: every kind of data comes back, and data that can be
// compressed is.
func TestOnlyRandomObjectsSkipCompression(t *testing.T) {
	random := make([]byte, client.ObjectSize)
	rand.NewChaCha8([32]byte{}).Read(random)
	partly := bytes.Clone(random)
	clear(partly[:len(partly)/10])
	enc, _ := newEncoder(1)
	dec, _ := newDecoder(1)
	for name, data := range map[string][]byte{
		"random":   random,
		"partly":   partly,
		"base64":   base64.StdEncoding.AppendEncode(nil, random)[:len(random)],
		"repeated": bytes.Repeat(random[:client.BlockSize], blocksPerObject),
	} {
		if skipped := incompressible(data); skipped != (name == "random") {
			t.Errorf("%s: compression is skipped: %t", name, skipped)
		}
		c := &changed{runs: []run{{0, blocksPerObject, true}}, data: data}
		back, err := unpack(dec, 0, c.pack(enc), &Head{Size: client.ObjectSize})
		if err != nil || !bytes.Equal(back.data, data) {
			t.Errorf("%s does not come back: %v", name, err)
		}
	}
}

package simulation

import (
	"context"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/crypt"
)

// With encryption, new VDIs are encrypted. All have one data key,
// which programs and daemons know.

// keys is nil in a seed without encryption.
func (w *sim) keys() client.Keys {
	if w.dataKey == nil {
		return nil
	}
	return optionalKey{w.dataKey}
}

// optionalKey also opens plain VDIs, which a data key alone refuses.
type optionalKey struct{ *crypt.DataKey }

func (k optionalKey) Unlock(ctx context.Context, v *state.VDI) (client.Cipher, error) {
	if v.Encryption == nil {
		return nil, nil
	}
	return k.DataKey.Unlock(ctx, v)
}

// encryptionFor is that of a new VDI. One that is shared and encrypted takes only whole blocks.
func (w *sim) encryptionFor(shared bool) *state.Encryption {
	if w.dataKey == nil || shared && !w.wholeBlocks {
		return nil
	}
	key, err := crypt.ParseKey([]byte(strings.Repeat("0123456789abcdef", 4)))
	if err != nil {
		panic(err)
	}
	w.seen.add(encryption)
	return key.Wrap(w.dataKey)
}

// TryOpen is the world's, with the seed's keys.
func (w *sim) TryOpen(c *client.Client, export string) (*world.Disk, error) {
	return w.TryOpenWith(c, export, client.OpenOptions{Keys: w.keys()})
}

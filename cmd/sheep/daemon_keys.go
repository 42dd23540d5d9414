package main

import (
	"context"
	"io/fs"
	"os"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/crypt"
)

// daemonKeys returns the keys of the VDIs that a node exports.
func daemonKeys(c *cli.Context) (client.Keys, error) {
	source, err := keySource(c)
	if st, missing := os.Stat(source.Path); missing == nil && st.Mode()&fs.ModeNamedPipe != 0 {
		return pipedKey{source, source.Unwrapper(c.Context)}, err
	}
	return source, err
}

// pipedKey remembers the first key that a pipe gave. A node reads its keys for each connection,
// and would find the pipe empty the second time.
type pipedKey struct {
	source crypt.Source
	first  func(*state.Encryption) (*crypt.DataKey, error)
}

// Unlock implements client.Keys.
func (p pipedKey) Unlock(ctx context.Context, v *state.VDI) (client.Cipher, error) {
	if v.Encryption == nil {
		return nil, nil
	}
	key, err := p.first(v.Encryption)
	if err == nil {
		return key, nil
	}
	if cipher, failed := p.source.Unlock(ctx, v); failed == nil { // a named pipe can give another
		return cipher, nil
	}
	return nil, err
}

package main

import (
	"context"

	"github.com/sheepdog-go/sheepdog/internal/app/cli/cliflags"
	"github.com/sheepdog-go/sheepdog/vdi/crypt"
)

// keyOptions say where the key of an encrypted VDI is.
type keyOptions struct {
	source crypt.Source
	given  bool // on the command line
}

// unlock reads the key once, before anything is served. Later connections use the data key, so they
// touch no file, and go on after the key was changed.
func (d *disks) unlock(ctx context.Context, o keyOptions) (err error) {
	if o.given && d.vdi.Encryption == nil {
		return cliflags.ErrPlain
	}
	d.keys, err = d.client.Unlock(ctx, d.vdi, o.source)
	return err
}

package client

import (
	"context"
	"fmt"
	"io/fs"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Keys unlock encrypted VDIs. Package vdi/crypt has some.
type Keys interface {
	// Unlock returns the cipher of a VDI, or nil if the VDI is not encrypted.
	Unlock(ctx context.Context, v *state.VDI) (Cipher, error)
}

// Cipher encrypts the blocks of one family of VDIs. Many goroutines use it at once.
type Cipher interface {
	// Keys unlocks this family again, and refuses all other VDIs.
	Keys
	// Encrypt and Decrypt change one block in place. number counts blocks from the disk's start.
	Encrypt(block []byte, number uint64)
	Decrypt(block []byte, number uint64)
}

// KeyError says why a VDI stays locked. It is fs.ErrPermission. It hides its cause's kind, so that
// a missing key file is not taken for a missing VDI.
type KeyError struct{ Cause error }

func (e *KeyError) Error() string { return e.Cause.Error() }

func (e *KeyError) Is(target error) bool { return target == fs.ErrPermission }

// Unlock returns the cipher of a VDI, or nil if the VDI is not encrypted. keys may be nil. Its
// error is a KeyError.
func (c *Client) Unlock(ctx context.Context, v *state.VDI, keys Keys) (cipher Cipher, err error) {
	if keys != nil {
		cipher, err = keys.Unlock(ctx, v)
	}
	if err != nil {
		if newer := c.rewrapped(ctx, v); newer != nil {
			cipher, err = keys.Unlock(ctx, newer)
		}
	}
	if err == nil && cipher == nil && v.Encryption != nil {
		err = fmt.Errorf("it is encrypted with key %s, and this client has no keys", v.Encryption.Key)
	}
	if err != nil {
		return nil, &KeyError{err}
	}
	return cipher, nil
}

// rewrapped returns v as the leader has it, if its key was changed a moment ago; else nil.
func (c *Client) rewrapped(ctx context.Context, v *state.VDI) *state.VDI {
	if v.Encryption == nil || c.cfg.Latest == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, latestTimeout)
	defer cancel()
	index, err := c.cfg.Latest(ctx)
	if err != nil {
		return nil
	}
	m, err := c.WaitMap(ctx, index)
	if err != nil {
		return nil
	}
	if now := m.VDI(v.Vid); now != nil && v.Encryption.SameBlocks(now.Encryption) && *now.Encryption != *v.Encryption {
		return now
	}
	return nil
}

// unlockAndOpen opens a VDI that was found in m. It unlocks the VDI first, so that a client with a
// wrong key takes no session and ends no handover.
func (c *Client) unlockAndOpen(ctx context.Context, m *state.Map, v *state.VDI, name, snap string, o OpenOptions) (d *Disk, err error) {
	var cipher Cipher
	if !o.Ciphertext {
		if cipher, err = c.Unlock(ctx, v, o.Keys); err != nil {
			return nil, fmt.Errorf("open %s: %w", exportName(name, snap), err)
		}
	}
	if d, err = c.open(ctx, m, v, name, snap, o); err != nil {
		return nil, err
	}
	if !d.s.encryption.SameBlocks(v.Encryption) {
		d.Close(ctx)
		return nil, fmt.Errorf("open %s: another VDI has just taken this name, try again: %w", exportName(name, snap), fs.ErrNotExist)
	}
	d.cipher = cipher
	return d, nil
}

// StoredSize is how many bytes the cluster stores for a disk of this size. An encrypted disk's last
// block is stored whole.
func StoredSize(size uint64, x *state.Encryption) uint64 {
	if x == nil {
		return size
	}
	return roundUp(size)
}

// SizeFor is what Size would return if the VDI had this size. It differs only for ciphertext.
func (d *Disk) SizeFor(size uint64) uint64 { return d.s.visible(size, d.cipher) }

// visible is how many bytes a Disk with this cipher sees of a VDI of this size.
func (s *session) visible(size uint64, cipher Cipher) uint64 {
	if s.fills {
		return (size + objectSize - 1) &^ (objectSize - 1)
	}
	if cipher != nil {
		return size
	}
	return StoredSize(size, s.encryption)
}

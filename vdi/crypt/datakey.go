package crypt

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"sync"

	"lukechampine.com/adiantum"
	"lukechampine.com/adiantum/hbsh"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// DataKey encrypts the blocks of a disk, its snapshots and their clones. It is a client.Cipher.
type DataKey struct {
	secret      []byte
	fingerprint string
	engines     sync.Pool
}

// engine is a cipher with its scratch memory. It serves one goroutine at a time.
type engine struct {
	*hbsh.HBSH
	tweak [8]byte
}

func newEngine(key []byte) *engine { return &engine{HBSH: adiantum.New(key)} }

// NewDataKey draws the data key of a new disk.
func NewDataKey() *DataKey {
	secret := make([]byte, 32)
	rand.Read(secret)
	return dataKeyOf(secret)
}

func dataKeyOf(secret []byte) *DataKey {
	d := &DataKey{secret: secret, fingerprint: hex.EncodeToString(derive(secret, "data key fingerprint", 16))}
	d.engines.New = func() any { return newEngine(derive(secret, "blocks", 32)) }
	return d
}

// String is the data key's fingerprint, which is no secret.
func (d *DataKey) String() string { return d.fingerprint }

// Encrypt encrypts a block in place.
func (d *DataKey) Encrypt(block []byte, number uint64) {
	e := d.engines.Get().(*engine)
	e.Encrypt(block, binary.LittleEndian.AppendUint64(e.tweak[:0], number))
	d.engines.Put(e)
}

// Decrypt decrypts a block in place.
func (d *DataKey) Decrypt(block []byte, number uint64) {
	e := d.engines.Get().(*engine)
	e.Decrypt(block, binary.LittleEndian.AppendUint64(e.tweak[:0], number))
	d.engines.Put(e)
}

// Unlock opens the VDIs that have this data key, also after their key was changed. It refuses a
// plain disk that has taken the name of an encrypted one.
func (d *DataKey) Unlock(_ context.Context, v *state.VDI) (client.Cipher, error) {
	if x := v.Encryption; x == nil || x.Cipher != cipherName || x.DataKey != d.fingerprint {
		return nil, errors.New("it is not the encrypted VDI that this program has unlocked: restart the program")
	}
	return d, nil
}

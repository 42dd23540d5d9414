package bucket

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"sync"

	"github.com/klauspost/compress/zstd"

	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/crypt"
)

// metadataMax bounds a point, a note, a page or a root after decompression.
const metadataMax = 256 << 20

// The zstd frames of metadata carry a checksum. Neither constructor fails with these options.
var (
	encoder = sync.OnceValue(func() *zstd.Encoder {
		z, _ := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithZeroFrames(true))
		return z
	})
	decoder = sync.OnceValue(func() *zstd.Decoder {
		z, _ := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(metadataMax))
		return z
	})
)

func compress(b []byte) []byte { return encoder().EncodeAll(b, nil) }

func decompress(b []byte) ([]byte, error) {
	if len(b) == 0 {
		return nil, fmt.Errorf("%w: it is empty", backup.ErrDamaged)
	}
	plain, err := decoder().DecodeAll(b, nil)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", backup.ErrDamaged, err)
	}
	return plain, nil
}

// sealer encrypts what an archive stores. Each object has a key of its own, and the offset in the
// object is authenticated, so ciphertext cannot be moved. Without a data key it changes nothing.
type sealer struct{ key *crypt.DataKey }

func (s sealer) aead(object string) cipher.AEAD {
	block, err := aes.NewCipher(s.key.Derive("bucket object " + object))
	if err != nil {
		panic(err) // the key's length is constant
	}
	aead, err := cipher.NewGCMWithRandomNonce(block)
	if err != nil {
		panic(err)
	}
	return aead
}

// seal appends plain to the contents of an object.
func (s sealer) seal(object string, contents, plain []byte) []byte {
	if s.key == nil {
		return append(contents, plain...)
	}
	return s.aead(object).Seal(contents, nil, plain, binary.LittleEndian.AppendUint32(nil, uint32(len(contents))))
}

// open reverses seal for the bytes at an offset of an object.
func (s sealer) open(object string, offset uint32, sealed []byte) ([]byte, error) {
	if s.key == nil {
		return sealed, nil
	}
	plain, err := s.aead(object).Open(nil, nil, sealed, binary.LittleEndian.AppendUint32(nil, offset))
	if err != nil {
		return nil, fmt.Errorf("%w: it fails authentication", backup.ErrDamaged)
	}
	return plain, nil
}

// encodeFile returns the contents of a point or a note.
func (s sealer) encodeFile(object string, plain []byte) []byte {
	return s.seal(object, nil, compress(plain))
}

func (s sealer) decodeFile(object string, contents []byte) ([]byte, error) {
	packed, err := s.open(object, 0, contents)
	if err != nil {
		return nil, err
	}
	return decompress(packed)
}

// folderName stands for a folder in keys. It is valid on every server whatever the VDI is called,
// and in an encrypted archive it reveals nothing.
func (s sealer) folderName(folder string) string {
	if s.key != nil {
		return hex.EncodeToString(s.key.Derive("bucket folder " + folder)[:8])
	}
	sum := sha256.Sum256([]byte(folder))
	return hex.EncodeToString(sum[:8])
}

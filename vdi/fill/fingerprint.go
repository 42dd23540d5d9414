package fill

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup/flow"
)

// The places of the samples are part of the identities that cluster maps hold.
const (
	samples     = 16
	sampleBytes = 64 << 10
)

// Fingerprint is what tells a Disk from others, and from itself after a change (F4).
type Fingerprint struct {
	size    uint64
	stamp   string
	samples [samples][]byte // nil: it is unreadable
}

// TakeFingerprint reads the fingerprint of a disk, within a deadline.
func TakeFingerprint(ctx context.Context, d Disk) (*Fingerprint, error) {
	return flow.Bound(ctx, SilenceMax, func(ctx context.Context) (*Fingerprint, error) {
		return takeFingerprint(ctx, d, [samples]bool{})
	})
}

// takeFingerprint fails unless most samples can be read. With that error it returns what it has.
func takeFingerprint(ctx context.Context, d Disk, skip [samples]bool) (*Fingerprint, error) {
	f := &Fingerprint{size: d.Size}
	var errs [samples]error
	var reads sync.WaitGroup
	for i := range uint64(samples) {
		off := d.Size / samples * i &^ (sampleBytes - 1)
		if i == 1 { // most disks have a superblock here, which changes whenever a guest runs
			off = min(off, 1<<20)
		}
		if errs[i] = syscall.EIO; !skip[i] {
			reads.Go(func() {
				sample := make([]byte, min(sampleBytes, d.Size-off))
				if errs[i] = d.ReadAt(ctx, sample, off); errs[i] == nil {
					f.samples[i] = sample
				}
			})
		}
	}
	reads.Wait()
	var err error
	if f.stamp, err = d.Stamp(); err != nil {
		return nil, err
	}
	unreadable := 0
	for _, failed := range errs {
		if errors.Is(failed, syscall.EIO) {
			if unreadable++; unreadable <= samples/2 {
				continue
			}
		}
		err = cmp.Or(err, failed)
	}
	return f, err
}

// Compare returns an error that matches ErrChanged if a later fingerprint of the disk differs.
func (f *Fingerprint) Compare(later *Fingerprint) error {
	for i, sample := range later.samples {
		if sample != nil && f.samples[i] != nil && !bytes.Equal(sample, f.samples[i]) {
			return fmt.Errorf("%w: it has other data than before", ErrChanged)
		}
	}
	if later.stamp != f.stamp || later.size != f.size {
		return fmt.Errorf("%w: it was modified", ErrChanged)
	}
	return nil
}

// identity is a Fingerprint as state.Fill records it: SIZE/STAMP/DIGEST.
type identity struct {
	size          uint64
	stamp, digest string
}

// noDigest stands for the digest of samples that cannot all be read.
const noDigest = "unreadable"

func (f *Fingerprint) identity() identity {
	sum := sha256.New()
	for _, sample := range f.samples {
		if sample == nil {
			return identity{f.size, f.stamp, noDigest}
		}
		sum.Write(sample)
	}
	return identity{f.size, f.stamp, fmt.Sprintf("%x", sum.Sum(nil)[:16])}
}

func (id identity) String() string { return fmt.Sprintf("%d/%s/%s", id.size, id.stamp, id.digest) }

// parseIdentity returns false for the identity of another kind of source.
func parseIdentity(text string) (identity, bool) {
	parts := strings.Split(text, "/")
	size, err := strconv.ParseUint(parts[0], 10, 63)
	if err != nil || len(parts) != 3 {
		return identity{}, false
	}
	return identity{size, parts[1], parts[2]}, true
}

// likeness is what identities say about a source and the one that a fill was begun from.
type likeness int

const (
	different likeness = iota
	doubtful           // only the data can tell
	same
)

func likenessOf(f *state.Fill, src *Source) likeness {
	was, ok := parseIdentity(f.Identity)
	now, both := parseIdentity(src.Identity)
	sectors := func(id identity) uint64 { return (id.size + state.SectorSize - 1) / state.SectorSize }
	switch {
	case !ok || !both || f.Backup != "" || sectors(was) != sectors(now):
		return different
	case was.digest != now.digest && was.digest != noDigest && now.digest != noDigest:
		return different
	case was == now && (was.stamp != "" || f.Source == src.Name && was.digest != noDigest):
		return same
	}
	return doubtful
}

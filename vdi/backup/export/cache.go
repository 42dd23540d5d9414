package export

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

const (
	cacheObjects = 32 // 128 MiB
	loadsMax     = 6  // each needs up to 16 MiB
	aheadObjects = 3
)

// cache holds the objects that were used last.
type cache struct {
	image  *backup.Image
	cipher client.Cipher
	turns  chan struct{} // one element for each running load

	ctx     context.Context // loads are shared, so they outlive the connection that began them
	cancel  context.CancelFunc
	loading sync.WaitGroup

	mu      sync.Mutex
	entries []*entry // least recently used first
	damage  error    // the first that a load ran into
}

type entry struct {
	index uint32
	ready chan struct{} // closed when data and err are set
	data  []byte        // nil: a hole
	err   error
}

func newCache(image *backup.Image, cipher client.Cipher) *cache {
	c := &cache{image: image, cipher: cipher, turns: make(chan struct{}, loadsMax)}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	return c
}

func (c *cache) close() {
	c.cancel()
	c.loading.Wait()
}

// get returns an object's bytes, which the caller must not modify, or nil for a hole.
func (c *cache) get(ctx context.Context, index uint32) ([]byte, error) {
	e := c.entry(index)
	select {
	case <-e.ready:
		return e.data, e.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// prefetch starts to load an object and those after it.
func (c *cache) prefetch(index uint32) {
	for i := uint64(index); i <= uint64(index)+aheadObjects && i*client.ObjectSize < c.image.Head.Size; i++ {
		c.entry(uint32(i))
	}
}

// entry finds an object, or starts to load it.
func (c *cache) entry(index uint32) *entry {
	c.mu.Lock()
	defer c.mu.Unlock()
	if i := slices.IndexFunc(c.entries, func(e *entry) bool { return e.index == index }); i >= 0 {
		e := c.entries[i]
		c.entries = append(slices.Delete(c.entries, i, i+1), e)
		return e
	}
	if len(c.entries) == cacheObjects {
		c.entries = slices.Delete(c.entries, 0, 1)
	}
	e := &entry{index: index, ready: make(chan struct{})}
	c.entries = append(c.entries, e)
	c.loading.Go(func() {
		defer close(e.ready)
		if e.data, e.err = c.load(index); e.data == nil { // errors are retried, and holes cost nothing
			c.mu.Lock()
			defer c.mu.Unlock()
			c.entries = slices.DeleteFunc(c.entries, func(other *entry) bool { return other == e })
		}
	})
	return e
}

var zeroBlock [client.BlockSize]byte

func (c *cache) load(index uint32) ([]byte, error) {
	c.turns <- struct{}{}
	defer func() { <-c.turns }()
	var data []byte
	holds, err := c.image.Holds(c.ctx, index)
	if holds {
		data, err = c.image.Object(c.ctx, index)
	}
	if errors.Is(err, backup.ErrDamaged) || errors.Is(err, backup.ErrCut) {
		c.mu.Lock()
		c.damage = cmp.Or(c.damage, err)
		c.mu.Unlock()
	}
	if err != nil {
		// Not wrapped: whatever the cause, the client gets an I/O error.
		return nil, fmt.Errorf("read object %d of the backup: %v", index, err)
	}
	for at := 0; c.cipher != nil && at < len(data); at += client.BlockSize {
		if block := data[at : at+client.BlockSize]; !bytes.Equal(block, zeroBlock[:]) { // zeros are a hole
			c.cipher.Decrypt(block, (uint64(index)*client.ObjectSize+uint64(at))/client.BlockSize)
		}
	}
	return data, nil
}

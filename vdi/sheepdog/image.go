package sheepdog

import (
	"context"
	"errors"
	"fmt"
)

// The original has objects of 1 MiB to 2 GiB.
const shiftMin, shiftMax = 20, 31

// Image is a disk or a snapshot of a cluster, with its index as it was when it was opened.
type Image struct {
	Inode
	Index []uint32 // the vid that owns each object; 0: a hole
	c     *Client
}

// Open reads a vid's inode.
func (c *Client) Open(ctx context.Context, vid uint32) (*Image, error) {
	n, err := c.Inode(ctx, vid)
	switch {
	case err != nil:
		return nil, err
	case n.Name == "" || n.Size == 0:
		return nil, fmt.Errorf("VDI %06x is deleted or has no size", vid)
	case n.Hyper:
		return nil, errors.New("it is a hyper volume: pipe the old cluster's `dog vdi read` into `sheep vdi import -`")
	case n.Vid != vid || n.Shift < shiftMin || n.Shift > shiftMax || n.Size > IndexEntries<<n.Shift:
		return nil, fmt.Errorf("the inode of VDI %06x is damaged: vid %06x, %d bytes in objects of 2^%d", vid, n.Vid, n.Size, n.Shift)
	}
	img := &Image{Inode: n, Index: make([]uint32, (n.Size-1)>>n.Shift+1), c: c}
	b := make([]byte, len(img.Index)*EntryBytes)
	if err := c.Read(ctx, KindInode.Of(vid, 0), HeaderBytes, b); err != nil {
		return nil, err
	}
	for i := range img.Index {
		img.Index[i] = le.Uint32(b[i*EntryBytes:])
	}
	return img, nil
}

// Owner is the vid whose object holds the byte at off. It is 0 in a hole and beyond the end.
func (img *Image) Owner(off uint64) uint32 {
	if off >= img.Size {
		return 0
	}
	return img.Index[off>>img.Shift]
}

// Read fills p. Bytes beyond the end read as zeros.
func (img *Image) Read(ctx context.Context, p []byte, off uint64) error {
	clear(p)
	objectBytes := uint64(1) << img.Shift
	for len(p) > 0 && off < img.Size {
		n := min(uint64(len(p)), objectBytes-off%objectBytes, img.Size-off)
		if vid := img.Owner(off); vid != 0 {
			if err := img.c.Read(ctx, KindData.Of(vid, uint32(off>>img.Shift)), off%objectBytes, p[:n]); err != nil {
				return err
			}
		}
		p, off = p[n:], off+n
	}
	return nil
}

package importer_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"hash/fnv"
	"io"
	"net"
	"sync"
)

var le = binary.LittleEndian

// original stores objects as the original Sheepdog does. It shares no code with package sheepdog,
// so the offsets here check the offsets there.
type original struct {
	mu      sync.Mutex
	objects map[uint64][]byte // inodes too
	want    map[uint32][]byte // each vid's bytes
	reads   int               // of data objects
	onRead  func() (hangUp bool)
}

func newOriginal() *original {
	return &original{objects: map[uint64][]byte{}, want: map[uint32][]byte{}}
}

func (o *original) inode(vid uint32) []byte { return o.objects[1<<63|uint64(vid)<<32] }

func (o *original) entry(vid uint32, i int) []byte { return o.inode(vid)[4664+4*i:][:4] }

// add makes a working VDI with the next free vid after its name's hash, and its parent's index.
func (o *original) add(name string, size int, shift byte, parent, number uint32) uint32 {
	h := fnv.New64a()
	h.Write([]byte(name))
	vid := uint32(h.Sum64() & 0xffffff)
	for o.inode(vid) != nil {
		vid++
	}
	b := make([]byte, 4664+4*64)
	copy(b, name)
	le.PutUint64(b[512:], 1310000000<<32)
	le.PutUint64(b[536:], uint64(size))
	b[554], b[555] = 3, shift
	le.PutUint32(b[556:], number)
	le.PutUint32(b[560:], vid)
	le.PutUint32(b[564:], parent)
	o.objects[1<<63|uint64(vid)<<32], o.want[vid] = b, make([]byte, size)
	if parent != 0 {
		copy(b[4664:], o.inode(parent)[4664:])
		copy(o.want[vid], o.want[parent])
	}
	return vid
}

const frozenAt = 1310128320

func (o *original) freeze(vid uint32, tag string) {
	copy(o.inode(vid)[256:], tag)
	le.PutUint64(o.inode(vid)[520:], frozenAt<<32)
}

func (o *original) delete(vid uint32) {
	clear(o.inode(vid)[:256])
	clear(o.inode(vid)[536:544])
}

// write fills 100 bytes. The vid gets its own copy of the whole object.
func (o *original) write(vid uint32, off int, b byte) {
	copy(o.want[vid][off:], bytes.Repeat([]byte{b}, 100))
	shift := o.inode(vid)[555]
	i, object := off>>shift, make([]byte, 1<<shift)
	copy(object, o.want[vid][i<<shift:])
	o.objects[uint64(vid)<<32|uint64(i)] = object
	le.PutUint32(o.entry(vid, i), vid)
}

func (o *original) discard(vid uint32, i int) {
	shift := o.inode(vid)[555]
	clear(o.want[vid][i<<shift : (i+1)<<shift])
	clear(o.entry(vid, i))
}

func (o *original) dial(context.Context) (net.Conn, error) {
	client, server := net.Pipe()
	go func() {
		defer server.Close()
		for {
			h := make([]byte, 48)
			if _, err := io.ReadFull(server, h); err != nil {
				return
			}
			payload := make([]byte, le.Uint32(h[12:])*uint32(h[2]&1))
			io.ReadFull(server, payload)
			result, vid, data, hangUp := o.answer(h, payload)
			if hangUp {
				return
			}
			clear(h[12:])
			le.PutUint32(h[12:], uint32(len(data)))
			le.PutUint32(h[16:], result)
			le.PutUint32(h[24:], vid)
			server.Write(append(h, data...))
		}
	}()
	return client, nil
}

func (o *original) answer(h, payload []byte) (result, vid uint32, data []byte, hangUp bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	switch oid := le.Uint64(h[16:]); h[1] {
	case 0x02:
		if oid>>63 == 0 {
			o.reads++
			hangUp = o.onRead != nil && o.onRead()
		}
		if o.objects[oid] == nil {
			return 0x02, 0, nil, false
		}
		return 0, 0, bytes.Clone(o.objects[oid][le.Uint32(h[40:]):][:le.Uint32(h[12:])]), hangUp
	case 0x14:
		for vid := range o.want {
			b, number := o.inode(vid), le.Uint32(h[32:])
			byNumber := number == le.Uint32(b[556:]) && bytes.Equal(b[:256], payload[:256])
			byTag := number == 0 && bytes.Equal(b[:512], payload) && (b[256] != 0 || le.Uint64(b[520:]) == 0)
			if byNumber || byTag {
				return 0, vid, nil, false
			}
		}
		return 0x08, 0, nil, false
	case 0x15:
		data = make([]byte, 2<<20)
		for vid := range o.want {
			data[vid/8] |= 1 << (vid % 8)
		}
		return 0, 0, data, false
	}
	panic("an import only reads")
}

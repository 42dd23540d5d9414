package main

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"log"
	"net"
	"sync"

	"github.com/sheepdog-go/sheepdog/internal/block"
)

var be = binary.BigEndian

// nbdDevice is an NBD client that batches as package initiator does: it sends all that is queued
// before it reads, and copies only small payloads.
type nbdDevice struct {
	conn net.Conn

	mu      sync.Mutex
	pending map[uint64]*block.Request
	cookie  uint64
	out     net.Buffers
	small   []byte
}

func dialNBD(addr, export string) (block.Device, error) {
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		return nil, err
	}
	const fixedNoZeroes, exportName = 3, 1
	hello := append(be.AppendUint32(nil, fixedNoZeroes), "IHAVEOPT"...)
	hello = be.AppendUint32(be.AppendUint32(hello, exportName), uint32(len(export)))
	if _, err := conn.Write(append(hello, export...)); err != nil {
		return nil, err
	}
	if _, err := io.ReadFull(conn, make([]byte, 18+10)); err != nil { // the greeting; size and flags
		return nil, fmt.Errorf("open %s: %w", export, err)
	}
	d := &nbdDevice{conn: conn, pending: map[uint64]*block.Request{}}
	go func() { log.Fatal(d.receive()) }()
	return d, nil
}

func (d *nbdDevice) Submit(r *block.Request) {
	const magic, writeWithFUA = 0x25609513, 1<<16 | 1
	command := uint32(0)
	if r.Op == block.Write {
		command = writeWithFUA
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.cookie++
	d.pending[d.cookie] = r
	d.small = be.AppendUint64(be.AppendUint32(be.AppendUint32(d.small, magic), command), d.cookie)
	d.small = be.AppendUint32(be.AppendUint64(d.small, r.Offset), uint32(r.Length))
	if r.Op == block.Write && r.Length > 8<<10 {
		d.out, d.small = append(d.out, d.small, r.Data), nil
	} else if r.Op == block.Write {
		d.small = append(d.small, r.Data...)
	}
}

func (d *nbdDevice) Push() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.small) > 0 {
		d.out = append(d.out, d.small)
	}
	if len(d.out) > 0 {
		if _, err := d.out.WriteTo(d.conn); err != nil {
			log.Fatal(err)
		}
	}
	d.small = d.small[:0]
}

func (d *nbdDevice) Read(p []byte) (int, error) {
	d.Push()
	return d.conn.Read(p)
}

func (d *nbdDevice) receive() error {
	in, head := bufio.NewReaderSize(d, 128<<10), make([]byte, 16)
	for {
		if _, err := io.ReadFull(in, head); err != nil {
			return err
		}
		d.mu.Lock()
		r := d.pending[be.Uint64(head[8:])]
		delete(d.pending, be.Uint64(head[8:]))
		d.mu.Unlock()
		if code := be.Uint32(head[4:]); code != 0 || r == nil {
			return fmt.Errorf("NBD error %d, or a reply to no request", code)
		}
		if r.Op == block.Read {
			if err := d.readData(in, r.Data); err != nil {
				return err
			}
		}
		r.From.Queue(nil)
	}
}

// readData reads the rest of a large payload past the buffer.
func (d *nbdDevice) readData(in *bufio.Reader, p []byte) error {
	var from io.Reader = in
	if len(p)-in.Buffered() >= 16<<10 {
		n, _ := in.Read(p[:in.Buffered()])
		p, from = p[n:], d
	}
	_, err := io.ReadFull(from, p)
	return err
}

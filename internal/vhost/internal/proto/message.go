package proto

import (
	"encoding/binary"
	"fmt"
	"io"
	"net"

	"golang.org/x/sys/unix"
)

// Message is a request or a reply. Its descriptors travel with its first byte.
//
//	| kind 4 | flags 4 | length 4 | body |
type Message struct {
	Kind  Kind
	Flags uint32
	Body  []byte
	FDs   []int
}

const (
	bodyMax = 2048 // the longest one, SetMemTable, has 1,032 bytes
	fdsMax  = 32   // of SetMemTable: QEMU sends up to 8, and Cloud Hypervisor up to 32
)

var le = binary.LittleEndian

// Read reads one message. The caller closes its descriptors.
func Read(c *net.UnixConn) (_ *Message, err error) {
	m := new(Message)
	defer func() {
		if err != nil {
			m.CloseFDs()
		}
	}()
	head, control := make([]byte, 12), make([]byte, unix.CmsgSpace(4*fdsMax))
	n, controlBytes, flags, _, err := c.ReadMsgUnix(head, control)
	if err != nil {
		return nil, err
	}
	list, _ := unix.ParseSocketControlMessage(control[:controlBytes]) // the kernel wrote it
	for i := range list {
		fds, _ := unix.ParseUnixRights(&list[i])
		m.FDs = append(m.FDs, fds...)
	}
	if _, err := io.ReadFull(c, head[n:]); err != nil {
		return nil, err
	}
	m.Kind, m.Flags = Kind(le.Uint32(head)), le.Uint32(head[4:])
	length := le.Uint32(head[8:])
	switch {
	case m.Flags&3 != Version || length > bodyMax:
		return nil, fmt.Errorf("%q does not begin a vhost-user message", head)
	case flags&unix.MSG_CTRUNC != 0:
		return nil, fmt.Errorf("message %d has more than %d descriptors, or this process has too many open files", m.Kind, fdsMax)
	}
	m.Body = make([]byte, length)
	_, err = io.ReadFull(c, m.Body)
	return m, err
}

// Bytes encodes the message without its descriptors.
func (m *Message) Bytes() []byte {
	b := le.AppendUint32(le.AppendUint32(nil, uint32(m.Kind)), m.Flags|Version)
	return append(le.AppendUint32(b, uint32(len(m.Body))), m.Body...)
}

// Write sends the message. Its descriptors stay open.
func (m *Message) Write(c *net.UnixConn) error {
	var control []byte
	if len(m.FDs) > 0 {
		control = unix.UnixRights(m.FDs...)
	}
	_, _, err := c.WriteMsgUnix(m.Bytes(), control, nil)
	return err
}

// TakeFD removes the first descriptor, which the caller closes. It returns -1 if there is none.
func (m *Message) TakeFD() int {
	if len(m.FDs) == 0 {
		return -1
	}
	fd := m.FDs[0]
	m.FDs = m.FDs[1:]
	return fd
}

// CloseFDs closes the descriptors that were not taken.
func (m *Message) CloseFDs() {
	for _, fd := range m.FDs {
		unix.Close(fd)
	}
	m.FDs = nil
}

// Words encodes a body of 64-bit numbers.
func Words(words ...uint64) (b []byte) {
	for _, w := range words {
		b = le.AppendUint64(b, w)
	}
	return b
}

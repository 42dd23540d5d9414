package memlog

import (
	"bytes"
	"fmt"
	"hash/crc64"
	"io"
	"io/fs"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/sheepdog-go/sheepdog/cluster/consensus/medium"
)

// memorySnapshot has the bytes of a snapshot's two files.
type memorySnapshot struct {
	id         string
	meta, data []byte
}

func (m *Memory) SnapshotIDs() (ids []string, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, s := range m.snaps {
		ids = append(ids, s.id)
	}
	return ids, nil
}

func (m *Memory) snapshot(id string) (memorySnapshot, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, s := range m.snaps {
		if s.id == id {
			return s, nil
		}
	}
	return memorySnapshot{}, &fs.PathError{Op: "open", Path: id, Err: fs.ErrNotExist}
}

func (m *Memory) SnapshotMeta(id string) ([]byte, error) {
	s, err := m.snapshot(id)
	return s.meta, err
}

func (m *Memory) SnapshotData(id string) (io.ReadCloser, error) {
	s, err := m.snapshot(id)
	return io.NopCloser(bytes.NewReader(s.data)), err
}

func (m *Memory) SealSnapshot(string) error { return nil }

func (m *Memory) SetSnapshotAside(id string) error {
	m.rename(func() {
		m.snaps = slices.DeleteFunc(m.snaps, func(s memorySnapshot) bool { return s.id == id })
	})
	return nil
}

func (m *Memory) CreateSnapshot(meta raft.SnapshotMeta, _ raft.Transport) (raft.SnapshotSink, error) {
	meta.ID = fmt.Sprintf("%d-%d-%d", meta.Term, meta.Index, time.Now().UnixMilli())
	return &memorySink{m: m, meta: meta}, m.write(func() {})
}

type memorySink struct {
	bytes.Buffer
	m     *Memory
	meta  raft.SnapshotMeta
	ended bool
}

func (k *memorySink) ID() string { return k.meta.ID }

func (k *memorySink) Cancel() error {
	k.ended = true
	return nil
}

// Close keeps this snapshot alone, to save memory.
func (k *memorySink) Close() error {
	if k.ended {
		return nil
	}
	k.ended, k.meta.Size = true, int64(k.Len())
	meta, err := medium.EncodeSnapshotMeta(medium.SnapshotMeta{SnapshotMeta: k.meta, CRC: be.AppendUint64(nil, crc64.Checksum(k.Bytes(), medium.ECMA))})
	if err != nil {
		return err
	}
	return k.m.write(func() { k.m.snaps = []memorySnapshot{{k.meta.ID, meta, k.Bytes()}} })
}

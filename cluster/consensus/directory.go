package consensus

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/cluster/consensus/medium"
	"github.com/sheepdog-go/sheepdog/cluster/metafile"
	"github.com/sheepdog-go/sheepdog/internal/durable"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// The log is a bbolt database in the layout of hashicorp/raft-boltdb, which older programs use:
//
//	bucket "logs"   index, big-endian ─▶ raft.Log in MessagePack
//	bucket "conf"   VoteKeys, SealKey and ReserveKey ─▶ their values
const (
	// LogName is the file of raft's log in Config.Dir.
	LogName = "log.db"
	// partialName is the log's name while it is fetched or rewritten. No program, old or new, takes
	// a directory without LogName for a complete one.
	partialName = LogName + ".part"

	entriesBucket = "logs"
	valuesBucket  = "conf"
)

// directory is the medium of a real node.
type directory struct {
	path string
	db   *bbolt.DB // nil: not open
	// direct has load read from the drive instead of the page cache.
	direct bool

	mu   sync.Mutex      // guards busy
	busy map[string]bool // directories of snapshots that are being written
}

func (d *directory) file(name string) string { return filepath.Join(d.path, name) }

func msgpack() *codec.MsgpackHandle {
	h := new(codec.MsgpackHandle)
	h.TimeNotBuiltin, h.ErrorIfNoField = true, true
	return h
}

var msgpackHandle = msgpack()

func decodeMsgpack(b []byte, v any) error { return codec.NewDecoderBytes(b, msgpackHandle).Decode(v) }

// lockShared keeps a daemon from opening the log, and fails if one has it open.
func (d *directory) lockShared() (unlock func() error, err error) {
	f, err := os.Open(d.file(LogName))
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_SH|unix.LOCK_NB); errors.Is(err, unix.EWOULDBLOCK) {
		f.Close()
		return nil, fmt.Errorf("%s is in use by a daemon: stop it first", f.Name())
	}
	return f.Close, nil
}

func (d *directory) Load() (medium.Content, uint64, error) {
	if d.direct {
		b, err := metafile.ReadDirect(vfs.OS{}, d.file(LogName))
		if err != nil {
			return medium.Content{}, 0, unreadable(err)
		}
		return parseLog(bytes.NewReader(b), int64(len(b)))
	}
	f, err := os.Open(d.file(LogName))
	if err != nil {
		return medium.Content{}, 0, unreadable(err)
	}
	defer f.Close()
	// After a failed sync the page cache may show a transaction that the drive never got, to this
	// read and to bbolt. The sync's own error is that of the process before.
	_ = f.Sync()
	_ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)
	st, err := f.Stat()
	if err != nil {
		return medium.Content{}, 0, err
	}
	return parseLog(f, st.Size())
}

// unreadable turns a bad sector into damage. Other errors, such as missing permissions, stay.
func unreadable(err error) error {
	if metafile.Unreadable(err) {
		return medium.Damaged("%v", err)
	}
	return err
}

func parseLog(r io.ReaderAt, size int64) (c medium.Content, tx uint64, err error) {
	f, err := openBoltFile(r, size)
	if err != nil {
		return c, 0, err
	}
	c.Values = map[string][]byte{}
	err = f.each(func(bucket string, key, value []byte) error {
		if bucket != entriesBucket {
			c.Values[string(key)] = bytes.Clone(value)
			return nil
		}
		e := new(raft.Log)
		if err := decodeMsgpack(value, e); err != nil || len(key) != 8 || e.Index != be.Uint64(key) {
			return medium.Damaged("the entry with key %.8x cannot be decoded", key)
		}
		c.Entries = append(c.Entries, e)
		return nil
	})
	// bbolt itself makes transactions 0 and 1. The next one creates both buckets.
	if err == nil && f.tx > 1 && !slices.Equal(f.buckets, []string{valuesBucket, entriesBucket}) {
		err = medium.Damaged("it has the buckets %.20q", f.buckets)
	}
	return c, f.tx, err
}

// boltOptions are the log's. NoFreelistSync: one write less for each append; the list is rebuilt at
// open. A second daemon does not get this far (the directory is locked), so a wait for bbolt's own
// lock is a mistake of ours.
func boltOptions() *bbolt.Options {
	return &bbolt.Options{NoFreelistSync: true, FreelistType: bbolt.FreelistMapType,
		Timeout: 5 * time.Second, OpenFile: openInPlace}
}

func (d *directory) Open(partial bool) (err error) {
	if err := os.MkdirAll(d.file(snapshotsDir), 0o700); err != nil {
		return err
	}
	d.sweep()
	if err := os.Remove(d.file(partialName)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	name := LogName
	if partial {
		name = partialName
	}
	if d.db, err = bbolt.Open(d.file(name), 0o600, boltOptions()); err != nil {
		return fmt.Errorf("open raft's log %s: %w", d.file(name), typed(err))
	}
	d.direct = true
	return errors.Join(durable.SyncDir(d.path), durable.SyncDir(filepath.Dir(d.path)))
}

func (d *directory) Complete() error {
	if err := os.Rename(d.file(partialName), d.file(LogName)); err != nil {
		return err
	}
	return durable.SyncDir(d.path)
}

func (d *directory) Commit(ch medium.Change, result medium.Content) error {
	return commitTo(d.db, ch, result)
}

// commitTo returns ErrDamaged if bbolt trips over a page that went bad after it was verified.
func commitTo(db *bbolt.DB, ch medium.Change, result medium.Content) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%s is %w", LogName, medium.Damaged("%v", p))
		}
	}()
	return db.Update(func(tx *bbolt.Tx) error {
		entries, err := tx.CreateBucketIfNotExists([]byte(entriesBucket))
		if err != nil {
			return err
		}
		values, err := tx.CreateBucketIfNotExists([]byte(valuesBucket))
		if err != nil {
			return err
		}
		for _, e := range ch.Drop {
			err = errors.Join(err, entries.Delete(be.AppendUint64(nil, e.Index)))
		}
		for _, e := range ch.Put {
			var b []byte
			err = errors.Join(err, codec.NewEncoderBytes(&b, msgpackHandle).Encode(e))
			err = errors.Join(err, entries.Put(be.AppendUint64(nil, e.Index), b))
		}
		if ch.Key != "" {
			err = errors.Join(err, values.Put([]byte(ch.Key), ch.Value))
		}
		return errors.Join(err, values.Put([]byte(medium.SealKey), result.Seal(uint64(tx.ID()))))
	})
}

func (d *directory) Rewrite(c medium.Content) (err error) {
	if err := os.MkdirAll(d.path, 0o700); err != nil {
		return err
	}
	os.Remove(d.file(partialName))
	db, err := bbolt.Open(d.file(partialName), 0o600, boltOptions())
	if err != nil {
		return err
	}
	err = commitTo(db, medium.Change{Put: c.Entries}, c)
	for _, k := range medium.VoteKeys {
		if v, ok := c.Values[k]; ok && err == nil {
			err = commitTo(db, medium.Change{Key: k, Value: v}, c)
		}
	}
	if err == nil {
		// The damaged file is kept if it can be. LogName must exist at every moment.
		os.Link(d.file(LogName), metafile.AsideName(d.file(LogName)))
		err = os.Rename(d.file(partialName), d.file(LogName))
	}
	if err != nil {
		db.Close()
		os.Remove(d.file(partialName))
		return err
	}
	d.db.Close()
	d.db = db
	return durable.SyncDir(d.path)
}

func (d *directory) Discard() error {
	if err := os.Rename(d.file(LogName), d.file(LogName+".discarded")); err != nil {
		return err
	}
	return durable.SyncDir(d.path)
}

// SetAside removes an unfinished copy of the other nodes' log instead of keeping it.
func (d *directory) SetAside() (where string, err error) {
	names, err := vfs.OS{}.ReadDir(d.path)
	if errors.Is(err, fs.ErrNotExist) || err == nil && len(names) == 0 {
		return "", nil
	}
	_, complete := os.Stat(d.file(LogName))
	if _, partial := os.Stat(d.file(partialName)); partial == nil && complete != nil {
		return "", os.RemoveAll(d.file(snapshotsDir))
	}
	where = metafile.AsideName(d.path)
	if err := os.Rename(d.path, where); err != nil {
		return "", err
	}
	return where, durable.SyncDir(filepath.Dir(d.path))
}

func (d *directory) Close() {
	if d.db != nil {
		d.db.Close()
	}
}

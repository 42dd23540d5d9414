package objstore

import (
	"errors"
	"path/filepath"
	"syscall"

	"github.com/sheepdog-go/sheepdog/objstore/shard"
)

// Shards are the shard files on the store's drive. They share its space, its limit of open files
// and its fate, but not its journal.
func (s *Store) Shards() *shard.Dir { return s.shards }

// shardDrive implements shard.Drive.
type shardDrive struct{ s *Store }

func (d shardDrive) Err() error                               { return d.s.Err() }
func (d shardDrive) WriteFailed(what string, err error) error { return d.s.writeError(what, err) }
func (d shardDrive) Spent(bytes int64)                        { d.s.space.spent.Add(bytes) }
func (d shardDrive) OpenFilesMax() int                        { return d.s.openFilesMax() / 2 }

// summariesName is the store's value with the summaries of its folders of shards.
const summariesName = "shard-folders"

func (d shardDrive) SaveSummaries(b []byte) error { return d.s.SetMeta(summariesName, b) }

func (d shardDrive) Summaries() []byte {
	b, _ := d.s.Meta(summariesName) // without it the folders are listed
	return b
}

// FailForShards ends the drive, because it cannot take the shards that it has to.
func (s *Store) FailForShards(err error) error { return s.disk.fail("store a shard", err) }

// ListFailed tests the drive with a write. One that holds only shards might otherwise get none, and
// would never count as failed.
func (d shardDrive) ListFailed(err error) {
	if s := d.s; errors.Is(err, syscall.EIO) && s.Err() == nil && s.disk.phase.Load() != diskReplaying {
		s.values.lock.Lock()
		defer s.values.lock.Unlock()
		if err := writeNamed(s.fs, filepath.Join(s.cfg.Dir, "identity"), s.id.encode()); err != nil {
			s.writeError("write identity", err)
		}
	}
}

func (d shardDrive) SyncFailed(what string, err error) error { return d.s.disk.fail(what, err) }

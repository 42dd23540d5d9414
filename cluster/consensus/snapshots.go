package consensus

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"hash/crc64"
	"io"
	"io/fs"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/sheepdog-go/sheepdog/cluster/consensus/medium"
	"github.com/sheepdog-go/sheepdog/cluster/metafile"
)

// A snapshot has two parts, as raft.FileSnapshotStore writes them: the map, and a description in
// JSON with the map's CRC-64. Raft leaves the description itself unprotected, although it holds the
// index and the voters. So it gets a checksum of package metafile.

// indexOf is the index in a snapshot's ID, TERM-INDEX-TIME.
func indexOf(id string) (term, index uint64) {
	fmt.Sscanf(id, "%d-%d-", &term, &index)
	return term, index
}

func parseSnapshotMeta(id string, b []byte) (m medium.SnapshotMeta, err error) {
	if plain, err := metafile.Unseal(b); err == nil {
		b = plain
	} else if !errors.Is(err, metafile.ErrNoChecksum) {
		return m, medium.Damaged("its description does not match its checksum")
	}
	if err := metafile.DecodeStrictly(b, &m); err != nil {
		return m, medium.Damaged("its description cannot be decoded: %v", err)
	}
	if term, index := indexOf(id); m.ID != id || m.Term != term || m.Index != index || m.Version != 1 {
		return m, medium.Damaged("its description is that of another snapshot")
	}
	return m, nil
}

// verifySnapshot reads all of a snapshot, and returns its description.
func verifySnapshot(s medium.Shelf, id string) (m medium.SnapshotMeta, err error) {
	defer func() {
		if errors.Is(err, fs.ErrNotExist) {
			err = medium.Damaged("%v", err)
		}
		if err = unreadable(err); errors.Is(err, ErrDamaged) {
			err = fmt.Errorf("snapshot %s is %w", id, err)
		}
	}()
	b, err := s.SnapshotMeta(id)
	if err != nil {
		return m, err
	}
	if m, err = parseSnapshotMeta(id, b); err != nil {
		return m, err
	}
	r, err := s.SnapshotData(id)
	if err != nil {
		return m, err
	}
	defer r.Close()
	sum := crc64.New(medium.ECMA)
	size, err := io.Copy(sum, r)
	if err == nil && (size != m.Size || !bytes.Equal(sum.Sum(nil), m.CRC)) {
		err = medium.Damaged("its map does not match its checksum")
	}
	return m, err
}

// survey is the result of verifying all snapshots.
type survey struct {
	good []medium.SnapshotMeta // newest first
	bad  []badSnapshot
}

type badSnapshot struct {
	id    string
	index uint64
	err   error
}

func surveySnapshots(s medium.Shelf) (v survey, err error) {
	ids, err := s.SnapshotIDs()
	if err != nil {
		return v, err
	}
	for _, id := range ids {
		switch m, err := verifySnapshot(s, id); {
		case err == nil:
			v.good = append(v.good, m)
		case !errors.Is(err, ErrDamaged):
			return v, err
		default:
			// Raft may have removed it meanwhile, after taking a newer one.
			if now, _ := s.SnapshotIDs(); slices.Contains(now, id) {
				_, index := indexOf(id)
				v.bad = append(v.bad, badSnapshot{id, index, err})
			}
		}
	}
	slices.SortFunc(v.good, func(a, b medium.SnapshotMeta) int {
		return cmp.Or(cmp.Compare(b.Term, a.Term), cmp.Compare(b.Index, a.Index), cmp.Compare(b.ID, a.ID))
	})
	return v, nil
}

// snapshots is raft's store of snapshots. It hands out only those that it has just verified.
type snapshots struct {
	shelf medium.Shelf
	found func() // is called when one is damaged; must not block
}

func (s snapshots) Create(v raft.SnapshotVersion, index, term uint64, conf raft.Configuration,
	confIndex uint64, t raft.Transport) (raft.SnapshotSink, error) {
	return s.shelf.CreateSnapshot(raft.SnapshotMeta{Version: v, Index: index, Term: term,
		Configuration: conf, ConfigurationIndex: confIndex}, t)
}

func (s snapshots) List() (list []*raft.SnapshotMeta, err error) {
	v, err := surveySnapshots(s.shelf)
	if len(v.bad) > 0 {
		s.found()
	}
	for _, m := range v.good {
		list = append(list, &m.SnapshotMeta)
	}
	return list, err
}

func (s snapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	m, err := verifySnapshot(s.shelf, id)
	if err != nil {
		return nil, nil, err
	}
	r, err := s.shelf.SnapshotData(id)
	return &m.SnapshotMeta, r, err
}

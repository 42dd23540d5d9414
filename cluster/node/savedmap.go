package node

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/beat"
	"github.com/sheepdog-go/sheepdog/cluster/nodedir"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// A node saves a copy of the cluster map on each of its drives. Objects know
// neither the names, the sizes nor the parents of their VDIs, and the raft log is on the first
// drive only. With the copy, package vdi/offline can read any drive that survives. The node itself
// takes only peer addresses from it (networks.go), because it may be a moment behind the data.
// Package nodedir has its format.

const (
	// savedMapMax keeps the value below the 16 MiB that a store reads back.
	savedMapMax = 16<<20 - 4096

	// saveMapPause is the least time between two saves. A large map gets a longer pause, so that
	// encoding it takes at most one part in saveMapShare of a processor.
	saveMapPause = time.Second
	saveMapShare = 20
	// saveMapRetry is how often drives without the current map are tried again: new ones, full
	// ones.
	saveMapRetry = 10 * time.Second
)

// withoutSecrets returns the map without the users, keys and sessions, which reading VDIs does not
// need. The result is only fit for encoding.
func withoutSecrets(m *state.Map) *state.Map {
	c, blank := *m, state.New()
	c.Access, c.Trust, c.Sessions, c.Recent = blank.Access, nil, nil, blank.Recent
	return &c
}

// mapSaver keeps the copies current. Only its goroutine uses it.
type mapSaver struct {
	n      *Node
	zip    *gzip.Writer
	m      *state.Map // the map that value holds
	value  []byte     // nil: the map cannot be saved, and older copies are removed
	saved  map[*objstore.Store]*state.Map
	warned bool // the last attempt failed, and that was logged
}

// saveMaps is the saver's goroutine. It saves a change at once, unless it has just saved another.
func (n *Node) saveMaps() {
	s := &mapSaver{n: n}
	sub := n.cons.Subscribe()
	defer sub.Cancel()
	for n.life.ctx.Err() == nil {
		if pause := s.save(); pause > 0 {
			wait.Sleep(n.life.ctx, pause)
			continue
		}
		select {
		case <-sub.C:
		case <-beat.After(saveMapRetry):
		case <-n.life.ctx.Done():
		}
	}
}

// save brings the drives up to date. If it wrote a new map, it returns the pause before the next.
func (s *mapSaver) save() (pause time.Duration) {
	m, self := s.n.Map(), s.n.Self()
	// While the node replays its log after a start, its map is older than the copies.
	if me := m.Node(self.Node); !m.Served() || me == nil || me.Inc != self.Inc {
		return 0
	}
	var err error
	if m != s.m {
		began := time.Now()
		s.m = m
		s.value, err = s.encode(m, began)
		pause = max(saveMapPause, saveMapShare*time.Since(began))
	}
	if err = errors.Join(err, s.write()); err != nil && !s.warned {
		s.n.log.Warn("cannot save the copy of the cluster map for offline reading", "err", err,
			"next", "check this node's drives: `sheep node disk list`")
	}
	s.warned = err != nil || s.value == nil
	return pause
}

func (s *mapSaver) encode(m *state.Map, now time.Time) ([]byte, error) {
	var b bytes.Buffer
	if s.zip == nil {
		s.zip, _ = gzip.NewWriterLevel(nil, gzip.BestSpeed) // the level is valid
	}
	s.zip.Reset(&b)
	s.zip.ModTime = now
	if err := errors.Join(state.WriteMap(s.zip, withoutSecrets(m)), s.zip.Close()); err != nil {
		return nil, err
	}
	if b.Len() > savedMapMax {
		return nil, fmt.Errorf("with %d VDIs it takes %d bytes, and the limit is %d", len(m.VDIs), b.Len(), savedMapMax)
	}
	return b.Bytes(), nil
}

// write gives the value to all working drives that lack it, in parallel.
func (s *mapSaver) write() error {
	stores := s.n.stores.all()
	errs := make([]error, len(stores))
	var wg sync.WaitGroup
	for i, st := range stores {
		if s.saved[st] != s.m && st.Err() == nil {
			wg.Go(func() { errs[i] = setMeta(st, nodedir.SavedMapName, s.value) })
		}
	}
	wg.Wait()
	s.saved = map[*objstore.Store]*state.Map{}
	for i, st := range stores {
		if errs[i] == nil {
			s.saved[st] = s.m
		} else if st.Err() != nil || vfs.NoRoom(errs[i]) { // failed and full drives are logged elsewhere
			errs[i] = nil
		}
	}
	return errors.Join(errs...)
}

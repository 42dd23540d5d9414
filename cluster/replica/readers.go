package replica

import (
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/objstore"
)

const (
	// readPatience is the time above which a read is taken to have queued at its drive.
	readPatience = 30 * time.Millisecond
	// readersLeast reads still let a hard drive shorten its seeks.
	readersLeast = 8
)

// readers admits the blocking reads of one drive. While reads queue at the drive, each VDI gets
// fewer places, so that a light one does not wait behind the whole queue of a deep one (R42).
type readers struct {
	places chan struct{}

	mu    sync.Mutex // guards what follows; no other lock is held
	share int        // of each VDI, from readersLeast to readersMax
	of    map[objstore.Vid]*vdiReaders
}

// vdiReaders are the reads of one VDI.
type vdiReaders struct {
	admitted int
	waiting  []chan struct{} // each is closed when its read is admitted
}

func newReaders() *readers {
	return &readers{places: make(chan struct{}, readersMax), share: readersMax, of: map[objstore.Vid]*vdiReaders{}}
}

// awaitReader waits until the drive of a copy takes another blocking read. It counts for the first
// VDI of the chain.
func (e *Engine) awaitReader(data *objstore.Group, chain []objstore.VidGen) (release func()) {
	var vid objstore.Vid
	if len(chain) > 0 {
		vid = chain[0].Vid
	}
	readers := e.disks.loader(data.Store()).readers
	<-readers.enter(vid)
	readers.places <- struct{}{}
	began := time.Now()
	return func() {
		<-readers.places
		readers.leave(vid, time.Since(began))
	}
}

func (rs *readers) enter(vid objstore.Vid) <-chan struct{} {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	v, admitted := rs.of[vid], make(chan struct{})
	if v == nil {
		v = new(vdiReaders)
		rs.of[vid] = v
	}
	v.waiting = append(v.waiting, admitted)
	v.admit(rs.share)
	return admitted
}

func (rs *readers) leave(vid objstore.Vid, took time.Duration) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if took > readPatience {
		rs.share = max(rs.share-1, readersLeast)
	} else {
		rs.share = min(rs.share+1, readersMax)
	}
	v := rs.of[vid]
	v.admitted--
	v.admit(rs.share)
	if v.admitted == 0 {
		delete(rs.of, vid)
	}
}

func (v *vdiReaders) admit(share int) {
	for len(v.waiting) > 0 && v.admitted < share {
		close(v.waiting[0])
		v.waiting, v.admitted = v.waiting[1:], v.admitted+1
	}
}

package wire

import (
	"net"
	"testing"
	"testing/synctest"
)

// hungJournal is a handler whose journal hangs in its first write.
type hungJournal struct {
	release  chan struct{}
	hung     bool
	finished []uint64
	closed   int
}

func (j *hungJournal) Frame(_ *Conn, f *Frame, b *Batch) {
	b.Journal(j)
	b.Finish(j, f.ID)
}

func (j *hungJournal) Closed(*Conn, error)        { j.closed++ }
func (j *hungJournal) Finish(_ *Batch, id uint64) { j.finished = append(j.finished, id) }
func (j *hungJournal) Commit() error              { return nil }

func (j *hungJournal) CommitOrReplace(successor func()) bool {
	if j.hung {
		return true
	}
	j.hung = true
	go successor()
	<-j.release
	return false
}

func TestReaderIsReplacedWhenItsJournalHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ours, theirs := net.Pipe()
		j := &hungJournal{release: make(chan struct{})}
		NewConn(ours, j).Start()
		for id := range uint64(2) {
			theirs.Write(appendHead(nil, &Header{Kind: KindPing, ID: id}, nil, 0))
			if synctest.Wait(); len(j.finished) != int(id)+1 {
				t.Errorf("after frame %d, finished %v", id, j.finished)
			}
		}
		theirs.Close()
		synctest.Wait()
		close(j.release)
		if synctest.Wait(); j.closed != 1 {
			t.Errorf("the connection was closed %d times", j.closed)
		}
	})
}

package flow

import (
	"context"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// followBytes is the most that is written between two rounds of verification.
const followBytes = 32 << 20

// Followed is a file that is synced, read back from the drive and verified while it is still being
// written. Doing that afterwards would leave the cluster idle for as long as it takes, and would
// halve a limited bandwidth. The file may be truncated only before the first write.
type Followed struct {
	*os.File
	out     io.Writer     // File, within the bandwidth limit
	round   int           // bytes to write between two signals
	unseen  int           // bytes written since the last signal
	grown   chan struct{} // closed after the last write
	verdict chan error

	// The verifier's own.
	at, synced int64
	syncErr    error
	aborted    chan struct{}
}

// Follow starts verify, which must read the file to its end unless it finds damage. The caller must
// call Finish or Abort.
func Follow(ctx context.Context, f *os.File, verify func(io.Reader) error) *Followed {
	w := &Followed{File: f, out: Writer(ctx, f), round: followBytes,
		grown: make(chan struct{}, 1), verdict: make(chan error, 1), aborted: make(chan struct{})}
	if l, ok := ctx.Value(limitKey{}).(*limit); ok {
		// The next file makes up for the time in which the last round is read.
		w.round = int(min(followBytes, l.rate/int64(time.Second/burst)+1))
	}
	go func() {
		// Without ctx's end, which would pass for damage.
		w.verdict <- verify(Reader(context.WithoutCancel(ctx), readFunc(w.readSynced)))
	}()
	return w
}

func (w *Followed) Write(b []byte) (done int, err error) {
	for done < len(b) && err == nil {
		var n int
		n, err = w.out.Write(b[done:min(len(b), done+w.round-w.unseen)])
		done += n
		if w.unseen += n; w.unseen == w.round {
			w.unseen = 0
			select {
			case w.grown <- struct{}{}:
			default:
			}
		}
	}
	return done, err
}

// Finish returns the error of a sync, and that of the verification. If both are nil, the file is
// durable and verified.
func (w *Followed) Finish() (syncErr, damage error) {
	close(w.grown)
	damage = <-w.verdict
	return w.syncErr, damage
}

// Abort ends the verification of a file that will not be completed.
func (w *Followed) Abort() {
	close(w.aborted)
	w.Finish()
}

// readSynced reads what is durable, and waits for more at its end.
func (w *Followed) readSynced(b []byte) (int, error) {
	for {
		select {
		case <-w.aborted:
			return 0, io.EOF
		default:
		}
		if w.at < w.synced {
			n, err := w.ReadAt(b[:min(int64(len(b)), w.synced-w.at)], w.at)
			w.at += int64(n)
			return n, err
		}
		_, writing := <-w.grown
		info, err := w.Stat()
		if err == nil {
			err = w.Sync()
		}
		if err != nil {
			w.syncErr = err
			return 0, err
		}
		if w.synced = info.Size(); w.synced <= w.at && !writing {
			return 0, io.EOF
		}
		unix.Fadvise(int(w.Fd()), 0, w.synced, unix.FADV_DONTNEED) // so that it is read from the drive
	}
}

type readFunc func([]byte) (int, error)

func (f readFunc) Read(b []byte) (int, error) { return f(b) }

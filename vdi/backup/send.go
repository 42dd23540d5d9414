package backup

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"syscall"
	"time"
)

// A transfer stream goes straight from one cluster to another, and is never stored. It differs from
// a backup in three ways: it may begin at any object (Head.From), it has keepalive records, and it
// may end with the sender's error. Head.Needs keeps all other readers out.

const (
	needsTransfer = "transfer"
	// keepaliveEvery is the longest silence of a sender that looks for changes or waits for data.
	keepaliveEvery = 5 * time.Second

	failureBytesMax = 4 << 10
	// failureUnreadable is the index of a failure record if the snapshot has a bad block.
	failureUnreadable = 1
)

// ErrUnreadable says that the sender of a transfer cannot read a block of the snapshot.
var ErrUnreadable = errors.New("the snapshot has an unreadable block")

// Send writes a transfer stream that begins at an object. If it fails, the stream says why.
func (s *Source) Send(ctx context.Context, out io.Writer, from uint64) error {
	w, err := s.send(ctx, out, from)
	if w != nil && err != nil {
		text := err.Error()
		r := &record{kind: kindFailure, body: []byte(text[:min(len(text), failureBytesMax)])}
		if errors.Is(err, syscall.EIO) && ctx.Err() == nil {
			r.index = failureUnreadable
		}
		w.write(r) // the receiver may be gone
	}
	return err
}

// Stream is the Opener for a receiver in the same process.
func (s *Source) Stream(ctx context.Context, from uint64) (io.ReadCloser, error) {
	r, w := io.Pipe()
	ctx, cancel := context.WithCancel(ctx)
	p := &pipe{r, cancel, make(chan struct{})}
	go func() {
		defer close(p.ended)
		_, err := s.send(ctx, w, from)
		w.CloseWithError(err)
	}()
	return p, nil
}

// pipe stops its sender when it is closed.
type pipe struct {
	*io.PipeReader
	cancel context.CancelFunc
	ended  chan struct{}
}

func (p *pipe) Close() error {
	p.PipeReader.Close()
	p.cancel()
	<-p.ended
	return nil
}

// send returns a nil Writer if not even the head was written.
func (s *Source) send(ctx context.Context, out io.Writer, from uint64) (*Writer, error) {
	if from > objectsIn(s.Head.Size) {
		return nil, fmt.Errorf("%s has no object %d: %w", s.Head.Name(), from, syscall.EINVAL)
	}
	h := *s.Head
	h.From, h.Needs = from, append(slices.Clone(h.Needs), needsTransfer)
	h.Settings, h.Attributes = nil, nil // the receiver has them in Transfer.Head
	w, err := NewWriter(out, &h)
	if err != nil {
		return nil, err
	}
	w.next = from
	return w, s.Save(ctx, w, func(uint64, uint64) {})
}

// await receives from c. In a transfer stream it writes keepalive records meanwhile.
func await[T any](w *Writer, c <-chan T) (v T, err error) {
	if !w.Head.transfer() {
		return <-c, nil
	}
	tick := time.NewTicker(keepaliveEvery)
	defer tick.Stop()
	for err == nil {
		select {
		case v = <-c:
			return v, nil
		case <-tick.C:
			err = w.write(&record{kind: kindKeepalive})
		}
	}
	return v, err
}

// newTransferReader reads the head of a transfer stream, which must be the one that was requested.
func newTransferReader(in io.Reader, want *Head, from uint64) (*Reader, error) {
	r, err := newReader(bufio.NewReaderSize(in, 64<<10), needsTransfer)
	if err != nil {
		return nil, err
	}
	h := r.Head
	if !h.transfer() || h.Origin != want.Origin || h.Base != want.Base || h.Size != want.Size || h.Extra != want.Extra ||
		h.From != from || !h.Encryption.SameBlocks(want.Encryption) {
		return nil, fmt.Errorf("%w: it is not the requested stream of %s", ErrDamaged, want.Name())
	}
	r.tally.next = from
	return r, nil
}

// senderFailed turns a failure record into an error.
func senderFailed(r *record) error {
	text := strings.ToValidUTF8(string(r.body), "?")
	if r.index == failureUnreadable {
		return fmt.Errorf("%w: %w: %q", errRead, ErrUnreadable, text)
	}
	return fmt.Errorf("%w: the sender reports %q", errRead, text)
}

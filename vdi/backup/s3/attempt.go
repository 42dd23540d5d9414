package s3

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"io"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/vdi/backup/flow"
)

// objectBytesMax bounds a response. No object of an archive comes near it.
const objectBytesMax = 512 << 20

var errSilent = errors.New("the connection has stalled")

type request struct {
	method string
	key    string // "": the bucket itself
	query  url.Values
	header http.Header
	body   []byte
	// askFirst has the server accept the headers before the body is sent. A server that refuses an
	// upload may close the connection, and then its reason is lost.
	askFirst bool
}

// setBody returns the ETag that the body will usually have as an object.
func (r *request) setBody(body []byte) (etag string) {
	sum := md5.Sum(body)
	r.body = body
	r.header.Set("Content-MD5", base64.StdEncoding.EncodeToString(sum[:]))
	return hex.EncodeToString(sum[:])
}

// response is as much of an answer as has arrived.
type response struct {
	status   int // 0: none
	header   http.Header
	body     []byte
	uploaded bool // the request's body was sent to its end
}

// attempt is one turn of Store.retry.
type attempt struct {
	server  *server
	silence time.Duration // after which a request is abandoned
	outage  time.Duration // before this attempt

	idle   time.Duration // how long it had moved no data when it ended
	gained bool          // the next attempt has less to do
}

// once is Store.retry without retries.
func (a *attempt) once(_ context.Context, try func(*attempt) error) error { return try(a) }

// send sends a request, and again if the server corrects its region or the credentials have been
// renewed. The response is never nil.
func (a *attempt) send(ctx context.Context, r *request) (*response, error) {
	region, err := a.server.findRegion(ctx, a)
	if err != nil {
		return &response{}, err
	}
	used := *a.server.credentials.Load()
	got, err := a.exchange(ctx, r, region)
	if right := a.server.correctRegion(region, err); a.server.renew(used, err) || right != region {
		return a.exchange(ctx, r, right)
	}
	return got, err
}

func (a *attempt) exchange(ctx context.Context, r *request, region string) (*response, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	t := &transfer{ctx: ctx, silence: a.silence, moved: time.Now(), unsent: r.body}
	t.timer = time.AfterFunc(a.silence, func() { cancel(errSilent) })
	got := &response{}
	req, err := a.server.sign(ctx, r, region, readFunc(t.upload))
	if err != nil {
		t.end()
		return got, err
	}
	answer, err := a.server.transport.RoundTrip(req)
	if err == nil {
		got.status, got.header = answer.StatusCode, answer.Header
		got.body, err = t.download(answer)
	}
	a.idle, got.uploaded = t.end()
	switch {
	case got.status/100 == 2 && !plausible(r, got):
		return &response{uploaded: got.uploaded}, &serverError{Code: statusCode(got.status), status: got.status, foreign: true}
	case err != nil && ctx.Err() != nil:
		return got, &lineError{context.Cause(ctx)}
	case err != nil:
		return got, &lineError{err}
	case got.status/100 != 2:
		return got, parseRefusal(r, got)
	}
	flow.Progress(ctx)
	return got, nil
}

// transfer moves the bodies of one exchange. Its timer ends the exchange if nothing moves.
type transfer struct {
	ctx     context.Context
	silence time.Duration
	timer   *time.Timer

	mu     sync.Mutex
	moved  time.Time
	unsent []byte
	ended  bool // the transport may still be reading, but the caller may reuse the body
}

// advance stops the timer while the bandwidth limit delays n bytes.
func (t *transfer) advance(d flow.Direction, n int) error {
	t.timer.Stop()
	err := flow.Moved(t.ctx, d, n)
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.moved = time.Now(); !t.ended {
		t.timer.Reset(t.silence)
	}
	return err
}

func (t *transfer) upload(b []byte) (n int, err error) {
	t.mu.Lock()
	switch {
	case len(t.unsent) == 0:
		err = io.EOF
	case t.ended:
		err = io.ErrClosedPipe
	default:
		n = copy(flow.Slice(t.ctx, b), t.unsent)
		t.unsent = t.unsent[n:]
	}
	t.mu.Unlock()
	if err != nil {
		return 0, err
	}
	return n, t.advance(flow.Upload, n)
}

// download returns what has arrived, also with an error.
func (t *transfer) download(answer *http.Response) ([]byte, error) {
	defer answer.Body.Close()
	var body bytes.Buffer
	if size := answer.ContentLength; size > 0 && size <= objectBytesMax && answer.Body != http.NoBody {
		body.Grow(int(size) + bytes.MinRead)
	}
	_, err := body.ReadFrom(io.LimitReader(readFunc(func(b []byte) (int, error) {
		n, err := answer.Body.Read(flow.Slice(t.ctx, b))
		if n > 0 && answer.StatusCode/100 == 2 { // a refusal is no progress
			if err := t.advance(flow.Download, n); err != nil {
				return n, err
			}
		}
		return n, err
	}), objectBytesMax))
	return body.Bytes(), err
}

func (t *transfer) end() (idle time.Duration, uploaded bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.ended = true
	t.timer.Stop()
	return time.Since(t.moved), len(t.unsent) == 0
}

type readFunc func([]byte) (int, error)

func (f readFunc) Read(b []byte) (int, error) { return f(b) }

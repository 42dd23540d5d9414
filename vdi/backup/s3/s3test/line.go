package s3test

import (
	"context"
	"io"
	"net/http"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// Fault is what a Line does to one request.
type Fault int

const (
	None        Fault = iota
	Unavailable       // a proxy answers 503
	NotFound          // a proxy has no route, and answers 404
	Forbidden         // a proxy answers 403
	Maintenance       // a proxy answers 200 with a page of its own
	Blank             // a proxy answers 200 without a body
	Refused           // the connection is refused
	Silent            // the request disappears
	Dropped           // the connection breaks in the middle of a body
	Stalled           // the connection stalls in the middle of a body
	Unanswered        // the request takes effect, and the connection breaks
)

// Line is a transport with the delay, the bandwidth and the faults of a long line. It does not
// imitate TCP's congestion control.
type Line struct {
	To      http.RoundTripper
	Latency time.Duration             // of a round trip
	Rate    int64                     // bytes per second, shared by all requests; 0: unlimited
	Fault   func(*http.Request) Fault // may be nil; calls do not overlap

	mu   sync.Mutex
	free time.Time // when the line will have carried what it was given
}

// RoundTrip implements http.RoundTripper.
func (l *Line) RoundTrip(r *http.Request) (*http.Response, error) {
	ctx, fault := r.Context(), None
	if l.mu.Lock(); l.Fault != nil {
		fault = l.Fault(r)
	}
	l.mu.Unlock()
	if err := wait.Sleep(ctx, l.Latency); err != nil {
		return nil, err
	}
	switch fault {
	case Unavailable:
		return page(http.StatusServiceUnavailable, "<html>busy</html>"), nil
	case NotFound:
		return page(http.StatusNotFound, "404 page not found"), nil
	case Forbidden:
		return page(http.StatusForbidden, "<html>forbidden</html>"), nil
	case Maintenance:
		answer := page(http.StatusOK, "<html>back soon</html>")
		answer.Header.Set("ETag", `"page"`)
		return answer, nil
	case Blank:
		return page(http.StatusOK, ""), nil
	case Refused:
		return nil, syscall.ECONNREFUSED
	case Silent:
		<-ctx.Done()
		return nil, ctx.Err()
	}
	if r = r.Clone(ctx); r.Body != nil {
		r.Body = &body{r.Body, ctx, l, fault, r.ContentLength / 2}
	}
	answer, err := l.To.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	if fault == Unanswered {
		return nil, syscall.ECONNRESET
	}
	answer.Body = &body{answer.Body, ctx, l, fault, max(answer.ContentLength/2, 1)}
	return answer, nil
}

func page(status int, text string) *http.Response {
	header := http.Header{"Content-Type": {http.DetectContentType([]byte(text))}}
	return &http.Response{StatusCode: status, Header: header, Body: io.NopCloser(strings.NewReader(text))}
}

func (l *Line) carry(ctx context.Context, n int) error {
	if l.Rate == 0 {
		return nil
	}
	l.mu.Lock()
	delay := max(time.Until(l.free), 0) + time.Duration(n)*time.Second/time.Duration(l.Rate)
	l.free = time.Now().Add(delay)
	l.mu.Unlock()
	return wait.Sleep(ctx, delay)
}

type body struct {
	io.ReadCloser
	ctx    context.Context
	line   *Line
	fault  Fault
	intact int64 // bytes before the fault
}

func (b *body) Read(p []byte) (int, error) {
	switch p = p[:min(len(p), 64<<10)]; {
	case b.fault != Dropped && b.fault != Stalled:
	case b.intact > 0:
		p = p[:min(int64(len(p)), b.intact)]
	case b.fault == Dropped:
		return 0, syscall.ECONNRESET
	default:
		<-b.ctx.Done()
		return 0, b.ctx.Err()
	}
	n, err := b.ReadCloser.Read(p)
	if b.intact -= int64(n); err == nil {
		err = b.line.carry(b.ctx, n)
	}
	return n, err
}

// Package waiting makes a command say on standard error why it takes long.
//
// A [Monitor] watches one command. The command is idle while it prints nothing and its progress
// does not advance. A known cause is reported after two idle seconds, and anything else after
// seven. Each report is one line that begins with [Prefix].
package waiting

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"regexp"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/plain"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// Prefix begins every line that explains a wait.
const Prefix = "Waiting: "

const (
	causeAfter = 2 * time.Second
	// silenceMax leaves room for two requests to a node that hangs, within ten seconds.
	silenceMax = 7 * time.Second
	askTimeout = time.Second
	pause      = 500 * time.Millisecond
)

// elapsed matches the time that a report gives for the wait so far.
var elapsed = regexp.MustCompile(`waiting for (\d+[hms])+`)

// sameReport reports whether two lines differ at most in that time.
func sameReport(a, b string) bool {
	return elapsed.ReplaceAllString(a, "") == elapsed.ReplaceAllString(b, "")
}

// Source describes a wait. A cause is certain to hold commands up. Otherwise text only names what
// is awaited. It returns when ctx ends.
type Source func(ctx context.Context) (text string, cause bool)

// Monitor watches a command. It is also the command's standard error. A nil Monitor reports
// nothing.
type Monitor struct {
	end  context.CancelFunc
	done chan struct{}

	mu        sync.Mutex // guards what follows, and is held while out is written
	out       io.Writer
	display   io.Writer // prints above a progress bar; nil: none is drawn
	source    Source
	active    time.Time // of the last output or progress
	explained string    // the last line with Prefix, since the last progress
	holds     int
	input     bool
}

// Start begins to watch a command whose standard error is out. Stop it.
func Start(out io.Writer, source Source) *Monitor {
	ctx, end := context.WithCancel(context.Background())
	m := &Monitor{end: end, done: make(chan struct{}), out: out, source: source, active: time.Now()}
	go func() {
		defer close(m.done)
		for wait.Sleep(ctx, pause) == nil {
			m.poll(ctx)
		}
	}()
	return m
}

// For is a Source that names what is awaited.
func For(what string) Source {
	return func(context.Context) (string, bool) { return "for " + what, false }
}

func (m *Monitor) poll(ctx context.Context) {
	m.mu.Lock()
	source, since, held := m.source, m.active, m.holds > 0
	m.mu.Unlock()
	if held || time.Since(since) < causeAfter {
		return
	}
	ask, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	text, cause := source(ask)
	line := Prefix + plain.Text(text) + "\n"
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case ctx.Err() != nil, m.holds > 0, !m.active.Equal(since), sameReport(line, m.explained):
	case !cause && (time.Since(since) < silenceMax || m.explained != "" || m.input || m.display != nil):
	case m.display != nil:
		m.active, m.explained = time.Now(), line
		fmt.Fprint(m.display, line)
	default:
		m.active, m.explained = time.Now(), line
		fmt.Fprint(m.out, line)
	}
}

// Write writes one line to standard error. It escapes control characters, and line breaks other
// than a final one.
func (m *Monitor) Write(b []byte) (int, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.active = time.Now(); bytes.HasPrefix(b, []byte(Prefix)) {
		m.explained = string(b)
	}
	if _, err := io.WriteString(m.out, plain.Line(string(b))); err != nil {
		return 0, err
	}
	return len(b), nil
}

// Unwrap returns the stream that Write writes to.
func (m *Monitor) Unwrap() io.Writer { return m.out }

// Redirect makes Write and the reports use another stream.
func (m *Monitor) Redirect(out io.Writer) { m.change(func() { m.out = out }) }

func (m *Monitor) change(f func()) {
	if m != nil {
		m.mu.Lock()
		defer m.mu.Unlock()
		f()
	}
}

// Stop ends the reports. A command that runs until it is stopped calls it once it has started.
func (m *Monitor) Stop() {
	if m != nil {
		m.end()
		<-m.done
	}
}

// Await makes source describe the waits, until the returned function is called.
func (m *Monitor) Await(source Source) (end func()) {
	var outer Source
	m.change(func() { outer, m.source = m.source, source })
	return func() { m.change(func() { m.source = outer }) }
}

// Advance records progress.
func (m *Monitor) Advance() { m.change(func() { m.active, m.explained = time.Now(), "" }) }

// Hold suspends the reports until the returned function is called, as during a question.
func (m *Monitor) Hold() (release func()) {
	m.change(func() { m.holds++ })
	return func() { m.change(func() { m.holds--; m.active = time.Now() }) }
}

// ReadsInput limits the reports to causes, because the command may be waiting for its input.
func (m *Monitor) ReadsInput() { m.change(func() { m.input = true }) }

// Display limits the reports to causes while a progress bar is drawn, and sends them to w, which
// prints above the bar. nil ends that.
func (m *Monitor) Display(w io.Writer) { m.change(func() { m.display = w }) }

// Output wraps standard output: a command that waits for its reader has nothing to explain.
func (m *Monitor) Output(w io.Writer) io.Writer { return output{m, w} }

type output struct {
	m *Monitor
	w io.Writer
}

func (o output) Write(b []byte) (int, error) {
	defer o.m.Hold()()
	return o.w.Write(b)
}

// Package logtail keeps the end of a node's log for bug reports.
package logtail

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"os/exec"
	"regexp"
	"sync"
	"time"
)

const (
	bytesMax     = 1 << 20 // kept in memory
	journalLines = "10000"
	journalWait  = 10 * time.Second
)

// Tail holds the newest lines of a log. The zero value is empty. It is safe for concurrent use.
type Tail struct {
	mu   sync.Mutex
	text []byte
}

// Tee returns a logger that writes to log, and also to t from the level info on.
func (t *Tail) Tee(log *slog.Logger) *slog.Logger {
	return slog.New(slog.NewMultiHandler(log.Handler(), slog.NewTextHandler(t, nil)))
}

// Write appends complete lines. When the tail is full, it drops the older half.
func (t *Tail) Write(lines []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.text = append(t.text, lines...); len(t.text) > bytesMax {
		_, newer, _ := bytes.Cut(t.text[len(t.text)-bytesMax/2:], []byte("\n"))
		t.text = append(t.text[:0], newer...)
	}
	return len(lines), nil
}

// Read returns the log without secrets. Under systemd it begins with the journal of the service,
// which also shows how earlier processes ended. t may be nil.
func (t *Tail) Read(ctx context.Context) []byte {
	if t == nil {
		return nil
	}
	var all bytes.Buffer
	if os.Getenv("JOURNAL_STREAM") != "" {
		ctx, cancel := context.WithTimeout(ctx, journalWait)
		defer cancel()
		journal, err := exec.CommandContext(ctx, "journalctl", "--unit=sheep", "--lines="+journalLines, "--output=short-iso-precise", "--no-pager", "--quiet").Output()
		all.WriteString("=== journalctl -u sheep\n")
		if all.Write(journal); err != nil {
			all.WriteString(err.Error() + "\n")
		}
	}
	all.WriteString("=== this process\n")
	t.mu.Lock()
	all.Write(t.text)
	t.mu.Unlock()
	return redact(all.Bytes())
}

// A node logs no secrets, but it quotes what callers sent, and the journal has the output of
// crashes, whose stack traces show the arguments of calls.
var (
	token      = regexp.MustCompile(`sheep[a-z]*\d+\.[\w.-]{20,}`)
	privateKey = regexp.MustCompile(`(?s)-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(-----END [A-Z ]*PRIVATE KEY-----|\z)`)
	arguments  = regexp.MustCompile(`(?m)\([{_, ]*0x[0-9a-fx?{}_,. ]*\)$`)
)

func redact(text []byte) []byte {
	text = token.ReplaceAllLiteral(text, []byte("[token]"))
	text = privateKey.ReplaceAllLiteral(text, []byte("[key]"))
	return arguments.ReplaceAllLiteral(text, []byte("(...)"))
}

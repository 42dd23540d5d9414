package watch

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/internal/durable"
)

const stateFormat = 1

// saved is the state file, as JSON.
type saved struct {
	Format   int              `json:"sheepdogWatch"`
	Findings []health.Finding `json:"findings"` // of the last report that was delivered
	Time     time.Time        `json:"time"`     // of that report
	// Unsure says that a later report was attempted. The receiver may have it, so it must also
	// learn of a return to Findings.
	Unsure  bool    `json:"unsure,omitempty"`
	Members Members `json:"members"`
}

func parseState(text []byte) (s saved, err error) {
	if err := json.Unmarshal(text, &s); err != nil || s.Format == 0 {
		return saved{}, errors.New("it is damaged, or is another program's file")
	}
	if s.Format != stateFormat {
		return saved{}, fmt.Errorf("it has format %d, which this release cannot read", s.Format)
	}
	if s.Time.After(time.Now()) { // the clock was wrong
		s.Time = time.Time{}
	}
	return s, nil
}

// load reads the state file, and makes sure that it can be written. A file that it cannot parse is
// set aside: a watcher that does not start would report nothing.
func load(path string, log *slog.Logger) (s saved, err error) {
	info, err := os.Stat(path)
	if err == nil && !info.Mode().IsRegular() {
		return s, fmt.Errorf("%s is not a regular file", path)
	}
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		err = os.MkdirAll(filepath.Dir(path), 0o700)
	} else if err == nil {
		if s, err = parseState(text); err != nil {
			log.Warn("cannot use the state file; the current findings will be reported", "file", path, "err", err, "kept", path+".bad")
			s.Unsure, err = true, os.Rename(path, path+".bad")
		}
	}
	if err == nil {
		err = s.write(path)
	}
	if errors.Is(err, syscall.ENOSPC) {
		log.Warn("cannot save the state", "err", err, "next", "free space there")
		return s, nil
	}
	return s, err
}

func (s saved) write(path string) error {
	s.Format = stateFormat
	text, err := json.Marshal(s)
	if err != nil {
		return err
	}
	return durable.WriteFile(path, append(text, '\n'), 0o600)
}

package objstore

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestRetireDeletesOnlyItsOwnJournal(t *testing.T) {
	cfg := testConfig(t)
	journal := filepath.Join(cfg.Dir, "journal")
	err := errors.Join(openNew(t, cfg).Close(), os.WriteFile(filepath.Join(journal, "notes"), nil, 0o600), Retire(cfg))
	if left, _ := os.ReadDir(journal); err != nil || len(left) != 1 || left[0].Name() != "notes" {
		t.Errorf("left are %v: %v", left, err)
	}
}

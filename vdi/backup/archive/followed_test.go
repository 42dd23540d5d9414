package archive

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/backup/flow"
)

// TestFileIsVerifiedWhileWritten lets the verifier catch up in the middle of a record, so that
// reading back takes no time from a limited bandwidth.
func TestFileIsVerifiedWhileWritten(t *testing.T) {
	good, err := os.ReadFile("testdata/847ce16/vm/2026-12-26T081935Z.backup")
	if err != nil {
		t.Fatal(err)
	}
	flipped := bytes.Clone(good)
	flipped[len(good)-70] ^= 1
	for want, data := range map[error][]byte{nil: good, backup.ErrDamaged: flipped, backup.ErrCut: good[:len(good)-1]} {
		synctest.Test(t, func(t *testing.T) {
			file, begin := filepath.Join(t.TempDir(), "backup"), time.Now()
			err := new(Dir).whole(flow.Limit(t.Context(), int64(len(data)/2)), file+partSuffix, file, func(f *flow.Followed) error {
				_, err := f.Write(data)
				return err
			})
			if _, missing := os.Stat(file); !errors.Is(err, want) || (missing == nil) != (want == nil) {
				t.Errorf("%v, not %v; the file: %v", err, want, missing)
			}
			if took := time.Since(begin); took.Round(time.Second/2) != 2*time.Second {
				t.Errorf("data for two seconds took %v", took)
			}
		})
	}
}

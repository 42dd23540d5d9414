package repo

import (
	"os/exec"
	"strings"
	"testing"
)

// TestOnlySheepLinksTheS3Library: sheep-nbd runs on every host, and has no use for it.
func TestOnlySheepLinksTheS3Library(t *testing.T) {
	for program, want := range map[string]bool{"sheep": true, "sheep-nbd": false} {
		out, err := exec.Command("go", "list", "-deps", module+"cmd/"+program).Output()
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Contains(string(out), "github.com/minio/"); got != want {
			t.Errorf("%s links minio-go: %t", program, got)
		}
	}
}

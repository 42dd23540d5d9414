package claim

import (
	"context"
	"os"
	"os/exec"
	"regexp"
	"time"
)

// versionTimeout bounds the wait for another program's version. Its file may lie on a device that
// waits for this process.
const versionTimeout = 3 * time.Second

// withoutClaims matches the output of --version for releases 0.1 to 0.5. The first two could call
// themselves "devel".
var withoutClaims = regexp.MustCompile(`^\S+ version (devel|0\.[1-5]\.)`)

// Downgraded implements Host. It asks the file that has taken this program's place.
func (Processes) Downgraded() bool {
	ctx, cancel := context.WithTimeout(context.Background(), versionTimeout)
	defer cancel()
	older := make(chan bool, 1)
	go func() {
		path, err := os.Executable()
		older <- err == nil && replacedByOlder(ctx, "/proc/self/exe", path)
	}()
	select {
	case is := <-older:
		return is
	case <-ctx.Done():
		return false
	}
}

// replacedByOlder says whether path is another program than running, of a release without claims.
func replacedByOlder(ctx context.Context, running, path string) bool {
	was, err := os.Stat(running)
	if err != nil {
		return false
	}
	if is, err := os.Stat(path); err != nil || os.SameFile(was, is) {
		return false
	}
	version, err := exec.CommandContext(ctx, path, "--version").Output()
	return err == nil && withoutClaims.Match(version)
}

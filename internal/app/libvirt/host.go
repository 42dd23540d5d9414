package libvirt

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/sheepdog-go/sheepdog/internal/app/nbdtab"
	"github.com/sheepdog-go/sheepdog/internal/app/platform"
	"github.com/sheepdog-go/sheepdog/internal/durable"
)

// Run runs a program, and returns its trimmed output, also beside an error.
func Run(ctx context.Context, program string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env = append(os.Environ(), "LC_ALL=C")
	out, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("%s: %w: %s", program, err, strings.TrimSpace(string(exit.Stderr)))
	}
	return strings.TrimSpace(string(out)), err
}

// systemctl is for questions, whose answer is in the output whatever the exit code is.
func (s *step) systemctl(args ...string) string {
	out, _ := s.Run(s.ctx, "systemctl", args...)
	return out
}

func (s *step) hasSystemd() bool { return exists(s.path("/run/systemd/system")) }
func (s *step) hostStops() bool  { return s.systemctl("is-system-running") == "stopping" }

// isServed does not connect, since that would open the VDI. Another machine counts as serving.
func (s *step) isServed(d disk) bool {
	switch {
	case d.Kind == platform.Device:
		return exists(s.path("/sys/block", filepath.Base(d.Path), "pid"))
	case d.Path == "":
		return d.remote
	}
	const listening = "00010000"
	for line := range strings.Lines(read(s.path("/proc/net/unix"))) {
		if f := strings.Fields(line); len(f) >= 8 && f[3] == listening && strings.HasSuffix(line, " "+d.Path+"\n") {
			return true
		}
	}
	return false
}

func (s *step) path(parts ...string) string { return filepath.Join(s.Root, filepath.Join(parts...)) }

func (s *step) record(kind, name string) string { return s.path(nbdtab.SocketDir, ".hook", kind, name) }

func exists(file string) bool {
	_, err := os.Lstat(file)
	return err == nil
}

// read returns "" for a file that cannot be read.
func read(file string) string {
	b, _ := os.ReadFile(file)
	return string(b)
}

func write(file, text string) error {
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil { // QEMU must reach its sockets
		return err
	}
	return durable.WriteFile(file, []byte(text+"\n"), 0o644)
}

func writeJSON(file string, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return write(file, string(b))
}

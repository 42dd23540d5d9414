package watch

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
)

// ProgramLimit is how long a program may run.
const ProgramLimit = time.Minute

// Program receives reports. No shell is involved.
type Program struct {
	Args           []string // the program and its arguments
	Style          output.Style
	Stdout, Stderr io.Writer
	Limit          time.Duration
}

// Deliver runs the program with the report on its standard input.
func (p Program) Deliver(ctx context.Context, r Report) error {
	ctx, cancel := context.WithTimeout(ctx, p.Limit)
	defer cancel()
	var input bytes.Buffer
	r.print(&input, p.Style)
	cmd := exec.CommandContext(ctx, p.Args[0], p.Args[1:]...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = &input, p.Stdout, p.Stderr
	cmd.Env = append(slices.DeleteFunc(os.Environ(), withheld), "SHEEP_HEALTH_ID="+r.ID, "SHEEP_HEALTH_REASON="+string(r.Reason),
		"SHEEP_HEALTH_SEVERITY="+r.Severity, "SHEEP_HEALTH_SUMMARY="+r.Summary)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = time.Second // a child that it leaves behind may hold the pipes

	runtime.LockOSThread() // Pdeathsig is sent when this thread ends
	defer runtime.UnlockOSThread()
	switch err := cmd.Run(); {
	case err == nil || errors.Is(err, exec.ErrWaitDelay):
		return nil
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return fmt.Errorf("%s was killed after %v", p.Args[0], p.Limit)
	default:
		return fmt.Errorf("%s: %w", p.Args[0], err)
	}
}

// withheld is true for the variables that hold tokens and keys, or lead to them.
func withheld(variable string) bool {
	return strings.HasPrefix(variable, "SHEEP_") && !strings.HasPrefix(variable, "SHEEP_ADDRESS=") || strings.HasPrefix(variable, "CREDENTIALS_DIRECTORY=")
}

package image

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/vdi/backup/flow"
	"github.com/sheepdog-go/sheepdog/vdi/fill"
)

// This file ends an import whose source no longer answers. A pipe has no deadline, because its
// writer may have good reasons to pause.

// bound calls f, and fails when the source has been silent for fill.SilenceMax.
func bound(ctx context.Context, f func(context.Context) error) error {
	_, err := flow.Bound(ctx, fill.SilenceMax, func(ctx context.Context) (struct{}, error) { return struct{}{}, f(ctx) })
	return err
}

// boundFile is a file whose calls fail instead of hanging, as those on a dead file server do. After
// such a failure, a read may still write to its buffer.
type boundFile struct {
	ctx  context.Context
	file io.ReadSeeker
}

func (f boundFile) Read(p []byte) (int, error) {
	return flow.Bound(f.ctx, fill.SilenceMax, func(context.Context) (int, error) { return f.file.Read(p) })
}

func (f boundFile) Seek(offset int64, whence int) (int64, error) {
	return flow.Bound(f.ctx, fill.SilenceMax, func(context.Context) (int64, error) { return f.file.Seek(offset, whence) })
}

// excuse renews the deadline of ctx each second in which reason holds, until end is called.
func excuse(ctx context.Context, reason func() bool) (end func()) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for wait.Sleep(ctx, time.Second) == nil {
			if reason() {
				flow.Moved(ctx, flow.Download, 0)
			}
		}
	}()
	return func() { cancel(); <-done }
}

// works returns a function that reports whether a process has run since the last call. qemu-img
// prints its progress only at each whole percent, which may take hours. A process that cannot be
// observed counts as running.
func works(pid int) func() bool {
	last := ""
	return func() bool {
		before := last
		last = activityOf(pid)
		return last == "" || last != before
	}
}

// activityOf returns a process's CPU times and its numbers of context switches, or "".
func activityOf(pid int) string {
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	const utime = 11 // among the fields after the name; stime follows
	fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
	if len(fields) < utime+2 {
		return ""
	}
	activity := strings.Join(fields[utime:utime+2], " ")
	for line := range strings.Lines(string(status)) {
		if strings.Contains(line, "ctxt_switches") {
			activity += line
		}
	}
	return activity
}

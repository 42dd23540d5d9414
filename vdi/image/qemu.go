package image

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"time"
)

// errNoQEMU says that qemu-img is missing.
var errNoQEMU = errors.New("this takes qemu-img, which is not installed: it is in the package qemu-utils (Debian, Ubuntu) or qemu-img (Fedora, SUSE)")

// killAfter is how long qemu-img has to end when it is told to.
const killAfter = 5 * time.Second

// input is how qemu-img is told to read an image.
func input(format, from string) []string {
	if format == "vhd" { // or the size may be taken from the geometry, which is rounded down
		file := strings.ReplaceAll(from, ",", ",,")
		return []string{"--image-opts", "driver=vpc,force_size_calc=current_size,file.filename=" + file}
	}
	return []string{"-f", driver(format), from}
}

// Size asks qemu-img how large the disk in an image is. open are files that qemu-img inherits, from
// /dev/fd/3 on.
func Size(ctx context.Context, format, from string, open ...*os.File) (uint64, error) {
	var info struct {
		Size uint64 `json:"virtual-size"`
	}
	var out bytes.Buffer
	err := run(ctx, &out, open, append([]string{"info", "--output=json"}, input(format, from)...)...)
	if err == nil {
		err = json.Unmarshal(out.Bytes(), &info)
	}
	return info.Size, err
}

// Convert has qemu-img copy a disk. report is told how much of it is done, in percent.
func Convert(ctx context.Context, report func(percent float64), args ...string) error {
	return convert(ctx, report, nil, args...)
}

func convert(ctx context.Context, report func(percent float64), open []*os.File, args ...string) error {
	r, w := io.Pipe()
	told := make(chan struct{})
	go func() {
		defer close(told)
		follow(r, report)
		io.Copy(io.Discard, r)
	}()
	err := run(ctx, w, open, append([]string{"convert", "-p"}, args...)...)
	w.Close()
	<-told
	return err
}

// follow reads what `qemu-img -p` prints: "    (12.34/100%)" and a carriage return.
func follow(r io.Reader, report func(percent float64)) {
	lines := bufio.NewScanner(r)
	lines.Split(func(data []byte, _ bool) (int, []byte, error) {
		if i := bytes.IndexAny(data, "\r\n"); i >= 0 {
			return i + 1, data[:i], nil
		}
		return 0, nil, nil
	})
	for lines.Scan() {
		var percent float64
		if _, err := fmt.Sscanf(strings.TrimSpace(lines.Text()), "(%f/100%%)", &percent); err == nil {
			report(percent)
		}
	}
}

func run(ctx context.Context, out io.Writer, open []*os.File, args ...string) error {
	cmd := exec.CommandContext(ctx, "qemu-img", args...)
	var said bytes.Buffer
	cmd.Stdout, cmd.Stderr, cmd.ExtraFiles = out, &said, open
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = killAfter
	err := cmd.Start()
	if err == nil {
		end := excuse(ctx, works(cmd.Process.Pid))
		err = cmd.Wait()
		end()
	}
	switch {
	case errors.Is(err, exec.ErrNotFound):
		return errNoQEMU
	case err == nil && !failedAtClose.Match(said.Bytes()):
		return nil
	case ctx.Err() != nil:
		return context.Cause(ctx)
	}
	if text := strings.TrimSpace(said.String()); text != "" {
		return qemuError(laterFailures.ReplaceAllString(text, "$1"))
	}
	return fmt.Errorf("qemu-img: %w", err)
}

// failedAtClose matches what qemu-img prints if it cannot write an image's tables at its end. Its
// exit status is 0 then, whatever the cache mode.
var failedAtClose = regexp.MustCompile(`(?m)^qemu-img: Failed to `)

// laterFailures matches the errors of the requests that ran beside the first one that failed.
var laterFailures = regexp.MustCompile(`(qemu-img: error while .*)(\nqemu-img: error while .*)+`)

// qemuError is what qemu-img has printed.
type qemuError string

func (e qemuError) Error() string { return string(e) }

func (e qemuError) Is(target error) bool {
	return target == syscall.ENOSPC && strings.Contains(string(e), "No space left on device")
}

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/urfave/cli/v2"
	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/internal/logsink"
	"github.com/sheepdog-go/sheepdog/internal/sdnotify"
	"github.com/sheepdog-go/sheepdog/nbd"
)

// A Go program cannot fork; --fork starts the program again, with this variable set to the
// descriptor of a pipe, and waits until "ready" comes through it or the child has ended. All
// inherited descriptors keep their numbers: sockets from systemd, and files named as /dev/fd/N.
const (
	forkedVariable = "SHEEP_NBD_FORKED"
	readyWord      = "ready"
)

func forked() bool { return os.Getenv(forkedVariable) != "" }

// forkAndWait is what the parent does.
func forkAndWait(ctx context.Context) error {
	exe, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find this program to start it in the background: %w", err)
	}
	r, w, err := os.Pipe()
	if err != nil {
		return fmt.Errorf("create a pipe to the background process: %w", err)
	}
	defer r.Close()
	child := exec.Command(exe, os.Args[1:]...)
	child.Args[0] = os.Args[0] // systemd spares, at the very end, who calls itself @...
	if os.Getenv("LISTEN_PID") != strconv.Itoa(os.Getpid()) {
		os.Unsetenv("LISTEN_FDS") // of another process
	}
	child.Env = append(os.Environ(), fmt.Sprintf("%s=%d", forkedVariable, w.Fd()))
	child.Stdin, child.Stdout, child.Stderr = os.Stdin, os.Stdout, os.Stderr
	if _, err = unix.FcntlInt(w.Fd(), unix.F_SETFD, 0); err == nil { // ExtraFiles would replace descriptor 3
		err = child.Start()
	}
	w.Close()
	if err != nil {
		return fmt.Errorf("start the background process: %w", err)
	}
	stop := context.AfterFunc(ctx, func() { child.Process.Signal(unix.SIGTERM) })
	defer stop()
	said, _ := io.ReadAll(io.LimitReader(r, int64(len(readyWord))))
	if string(said) == readyWord {
		return child.Process.Release()
	}
	var exit *exec.ExitError
	if err := child.Wait(); errors.As(err, &exit) && exit.ExitCode() > 0 {
		os.Exit(exit.ExitCode()) // it has said why
	}
	return errors.New("the background process ended before clients could connect")
}

// hideForkPipe keeps the pipe from the programs that the child runs. The parent would wait for
// them, such as for an agent that a key command has started.
func hideForkPipe() {
	if fd, err := strconv.Atoi(os.Getenv(forkedVariable)); err == nil {
		unix.CloseOnExec(fd)
	}
}

// firstPassed is the first descriptor that systemd passes (sd_listen_fds(3)).
const firstPassed = 3

// systemdListeners are the sockets that systemd passed to this process, or to the one that started
// it in the background.
func systemdListeners() ([]net.Listener, error) {
	if forked() && os.Getenv("LISTEN_FDS") != "" {
		os.Setenv("LISTEN_PID", strconv.Itoa(os.Getpid()))
	}
	return nbd.SystemdListeners()
}

// ready tells the service manager and the parent that clients can connect. The child of --fork goes
// into the background first.
func (o *options) ready() error {
	o.waits.Stop()
	sdnotify.Send("READY=1")
	if !forked() {
		return nil
	}
	if errs, ok := o.waits.Unwrap().(*logsink.Writer); ok {
		errs.Flush()
	}
	fd, err := strconv.Atoi(os.Getenv(forkedVariable))
	if err != nil {
		return fmt.Errorf("%s is not a file descriptor: %w", forkedVariable, err)
	}
	if err := o.detach(); err != nil {
		return fmt.Errorf("continue in the background: %w", err)
	}
	pipe := os.NewFile(uintptr(fd), "pipe to the parent")
	defer pipe.Close()
	if _, err := pipe.WriteString(readyWord); err != nil {
		return fmt.Errorf("notify the parent process: %w", err)
	}
	return nil
}

// detach leaves the caller's session, streams and directory, whose file system can then be
// unmounted. Until now, a key command could ask for a password on the terminal.
func (o *options) detach() error {
	leader, _ := unix.IoctlGetUint32(unix.Stderr, unix.TIOCGSID) // 0: it is not the session's terminal
	if _, err := unix.Setsid(); err != nil {
		return err
	}
	if !o.needsDir && !o.keyUnread {
		if err := os.Chdir("/"); err != nil {
			return err
		}
	}
	given := []int{unix.Stdin, unix.Stdout}
	if !keepsLog(int(leader)) {
		given = append(given, unix.Stderr)
	}
	// flock(1) has its lock on the next descriptor, and bats its output. Our own close on exec.
	if flags, err := unix.FcntlInt(firstPassed, unix.F_GETFD, 0); err == nil && flags&unix.FD_CLOEXEC == 0 {
		given = append(given, firstPassed)
	}
	return release(slices.DeleteFunc(given, func(fd int) bool { return o.keyUnread && refersTo(fd, o.key.source.Path) })...)
}

// release replaces descriptors with /dev/null.
func release(fds ...int) error {
	null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer null.Close()
	for _, fd := range fds {
		if err := unix.Dup3(int(null.Fd()), fd, 0); err != nil {
			return err
		}
	}
	return nil
}

func refersTo(fd int, path string) bool {
	var open, named unix.Stat_t
	return unix.Fstat(fd, &open) == nil && unix.Stat(path, &named) == nil && open.Dev == named.Dev && open.Ino == named.Ino
}

// keepsLog reports whether the log may continue on standard error: a file, a terminal, or systemd's
// journal. The reader of a pipe or another socket may wait for its end, as $(sheep-nbd ... 2>&1)
// and ssh do. So may the reader of a pseudo-terminal, which is therefore released when the leader
// of its session ends, or at once if it has none.
func keepsLog(leader int) bool {
	const firstPTYMajor, lastPTYMajor = 136, 143
	var st unix.Stat_t
	if unix.Fstat(unix.Stderr, &st) != nil {
		return false
	}
	kind, major := st.Mode&unix.S_IFMT, unix.Major(uint64(st.Rdev))
	if kind == unix.S_IFCHR && major >= firstPTYMajor && major <= lastPTYMajor {
		return leader != 0 && afterExit(leader, func() { _ = release(unix.Stderr) }) == nil
	}
	return kind == unix.S_IFREG || kind == unix.S_IFCHR || os.Getenv("JOURNAL_STREAM") == fmt.Sprintf("%d:%d", st.Dev, st.Ino)
}

// afterExit calls f in the background when a process has ended.
func afterExit(pid int, f func()) error {
	fd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return err
	}
	go func() {
		defer unix.Close(fd)
		for err := error(unix.EINTR); err == unix.EINTR; {
			_, err = unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, -1)
		}
		f()
	}()
	return nil
}

// namesRelativePath reports whether a file that is still used after the start has a relative path.
// Such paths are not made absolute, because that of a socket could become too long.
func namesRelativePath(c *cli.Context, o *options) bool {
	paths := []string{o.socket.Path, o.plain, o.pidFile, o.freezeHook, c.String("tls-dir"), c.String("tls-access")}
	for _, dir := range o.offline.dirs {
		paths = append(paths, dir.Path)
	}
	return slices.ContainsFunc(paths, func(path string) bool { return path != "" && !filepath.IsAbs(path) })
}

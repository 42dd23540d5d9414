package main

import (
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/urfave/cli/v2"
)

// stopOnHangup has a command that runs nodes end cleanly when its terminal closes, unless it runs
// under nohup. That lasts until stop is called.
//
// A service of systemd has no terminal. It dies of the signal and is restarted, whereas after a
// clean end it would stay down.
func stopOnHangup(c *cli.Context) (stop func()) {
	if signal.Ignored(syscall.SIGHUP) || os.Getenv("NOTIFY_SOCKET") != "" {
		return func() {}
	}
	c.Context, stop = signal.NotifyContext(c.Context, syscall.SIGHUP)
	return stop
}

// sameSignal is how long a signal may be followed by another one that means the same: some who send
// one send it to the process and to its group.
const sameSignal = time.Second

// exitOnSecondSignal lets somebody who says it twice have it at once. It is called when the first
// signal has come.
func (s *shell) exitOnSecondSignal(cleanup func()) {
	ch := make(chan os.Signal, 1)
	signal.Notify(ch, syscall.SIGINT, syscall.SIGTERM)
	for first := time.Now(); ; {
		<-ch
		if time.Since(first) > sameSignal {
			break
		}
	}
	cleanup()
	fmt.Fprintln(s.err, "stopped without waiting")
	s.flushLogs()
	os.Exit(exitFailed)
}

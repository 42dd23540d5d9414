package main

import (
	"bufio"
	"io"
	"log"
	"log/slog"
	"os/exec"
	"strings"
	"syscall"
	"time"
)

// process is a sheep-nbd that serves one device.
type process struct {
	cmd      *exec.Cmd
	device   chan string   // gets the free device that it picked, when that is ready
	done     chan struct{} // closed when it has ended
	lastLine string        // of its output; valid after done
}

// startProcess starts sheep-nbd and copies its output to the log.
func startProcess(volume string, args []string) (*process, error) {
	p := &process{cmd: exec.Command("sheep-nbd", args...), device: make(chan string, 1), done: make(chan struct{})}
	out, err := p.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	p.cmd.Stderr = p.cmd.Stdout
	if err := p.cmd.Start(); err != nil {
		return nil, err
	}
	go func() {
		defer close(p.done)
		for lines := bufio.NewScanner(out); lines.Scan(); {
			p.lastLine = lines.Text()
			slog.Info("sheep-nbd", "volume", volume, "says", p.lastLine)
			if strings.HasPrefix(p.lastLine, anyDevice) && len(p.device) == 0 {
				p.device <- p.lastLine
			}
		}
		io.Copy(log.Writer(), out) // the rest, after a line that was too long
		if err := p.cmd.Wait(); err != nil {
			slog.Warn("sheep-nbd ended", "volume", volume, "err", err)
		}
	}()
	return p, nil
}

func (p *process) ended() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

// stopTimeout is longer than sheep-nbd tries to flush.
const stopTimeout = 45 * time.Second

// stop lets the process flush and release the VDI. Its device stays.
func (p *process) stop() {
	p.cmd.Process.Signal(syscall.SIGTERM)
	kill := time.AfterFunc(stopTimeout, func() { p.cmd.Process.Kill() })
	defer kill.Stop()
	<-p.done
}

package quiesce

import (
	"bufio"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/textfile"
)

// exitThawedEarly is the exit status of a program whose guest runs, but did not stay frozen.
const exitThawedEarly = 3

// endMark follows the output of a program that has ended. Its children may keep the pipe open.
var endMark = rand.Text()

// Program returns the Hook that runs `path GUEST`. The program prints the line "frozen", and thaws
// the guest at the end of its standard input, which also comes when this process is killed (Q1). It
// is never killed, since it may be thawing. env is its whole environment, besides SHEEP_VDI.
func Program(path string, env []string) Hook {
	return func(hold context.Context, guest, vdi string, frozen func()) error {
		output, sink, err := os.Pipe()
		if err != nil {
			return fmt.Errorf("start the freeze hook: %w", err)
		}
		defer output.Close()
		defer sink.Close()
		cmd := exec.Command(path, guest)
		cmd.Env, cmd.Stdout, cmd.Stderr = append(slices.Clone(env), "SHEEP_VDI="+vdi), sink, sink
		// With a reader of its own, the program gets no SIGPIPE between freeze and thaw when this
		// process is gone. In a process group of its own, it gets no signal from the terminal.
		cmd.ExtraFiles, cmd.SysProcAttr = []*os.File{output}, &syscall.SysProcAttr{Setpgid: true}
		input, err := cmd.StdinPipe()
		if err == nil {
			err = cmd.Start()
		}
		if err != nil {
			return fmt.Errorf("start the freeze hook: %w", cmp.Or(textfile.CheckScript(path), err))
		}
		defer context.AfterFunc(hold, func() { input.Close() })()

		exited := make(chan error, 1)
		go func() {
			exited <- cmd.Wait() // this closes the input, so that its children thaw too
			fmt.Fprintf(sink, "\n%s\n", endMark)
		}()
		froze, said := readOutput(output, frozen)
		if !froze { // env starts, but finds no interpreter whose name ends with a carriage return
			if err := textfile.CheckScript(path); err != nil {
				said = err.Error()
			}
		}
		return outcome(<-exited, froze, said)
	}
}

// readOutput reads a program's output to its end. It returns the last line other than "frozen".
func readOutput(r io.Reader, frozen func()) (froze bool, last string) {
	lines := bufio.NewReader(r)
	for whole := true; ; {
		line, more, err := lines.ReadLine()
		if err != nil || string(line) == endMark {
			return froze, last
		}
		switch text := state.OneLine(string(line)); {
		case !whole || text == "":
		case text != "frozen" || more:
			last = text
		case !froze:
			froze = true
			frozen()
		}
		whole = !more
	}
}

// outcome turns the end of a program into that of its Hook.
func outcome(err error, froze bool, said string) error {
	if err == nil && froze {
		return nil
	}
	what, status := "ended without printing \"frozen\"", 0
	if err != nil {
		what, status = "failed ("+err.Error()+")", -1
	}
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		status = exit.ExitCode() // -1 after a signal
	}
	text := strings.TrimSuffix("the freeze hook "+what+": "+said, ": ")
	if status == -1 || froze && status != exitThawedEarly {
		return fmt.Errorf("%w, because %s", ErrMayBeFrozen, text)
	}
	return errors.New(text)
}

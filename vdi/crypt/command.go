package crypt

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/textfile"
)

// commandTimeout bounds a key command. It may ask a person.
const commandTimeout = time.Minute

// run asks a command for a key. The disk's name reaches it in a variable, never as shell text. What
// it prints as errors stays out of the returned error, which NBD clients get to see.
func run(ctx context.Context, command, disk, fingerprint string) (*Key, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, commandTimeout, fmt.Errorf("no answer within %v", commandTimeout))
	defer cancel()
	out := make(keyBuffer, 0, keyBytesMax)
	defer clear(out[:keyBytesMax])
	cmd := exec.CommandContext(ctx, "/bin/sh", "-c", command)
	cmd.Env = append(os.Environ(), "SHEEP_VDI="+disk, "SHEEP_KEY_FINGERPRINT="+fingerprint)
	cmd.Stdout, cmd.Stderr = &out, log.Writer() // standard error, or the log of a service
	cmd.WaitDelay = 5 * time.Second             // for children that keep its output open
	if err := cmd.Run(); err != nil && !errors.Is(err, exec.ErrWaitDelay) {
		// The shell's codes for a program that it cannot start.
		if code := cmd.ProcessState.ExitCode(); code == 126 || code == 127 {
			program, _, _ := strings.Cut(command, " ")
			err = cmp.Or(textfile.CheckScript(program), err)
		}
		return nil, fmt.Errorf("the key command failed: %w", cmp.Or(context.Cause(ctx), err))
	}
	k, err := ParseKey(out)
	if err != nil {
		return nil, fmt.Errorf("the key command printed %d bytes: %w", len(out), err)
	}
	return k, nil
}

// keyBuffer takes no more than its capacity.
type keyBuffer []byte

func (b *keyBuffer) Write(p []byte) (int, error) {
	if len(p) > cap(*b)-len(*b) {
		return 0, errors.New("its output is too long for a key")
	}
	*b = append(*b, p...)
	return len(p), nil
}

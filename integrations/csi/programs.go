package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// exitCodes translates the exit codes of sheep-nbd (docs/reference/scripts.md).
var exitCodes = map[int]codes.Code{
	2:  codes.Unavailable,
	3:  codes.AlreadyExists,
	4:  codes.ResourceExhausted,
	5:  codes.NotFound,
	64: codes.InvalidArgument,
}

// run runs sheep-nbd and returns its output. It reads SHEEP_ADDRESS and the token itself.
func run(ctx context.Context, program string, args ...string) ([]byte, error) {
	out, err := exec.CommandContext(ctx, program, args...).Output()
	if err != nil && ctx.Err() != nil {
		return nil, status.FromContextError(ctx.Err()).Err()
	}
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		text := cmp.Or(string(bytes.TrimSpace(exit.Stderr)), exit.Error())
		return nil, status.Errorf(cmp.Or(exitCodes[exit.ExitCode()], codes.Internal), "%s: %s", program, text)
	}
	return out, err
}

// ask runs a command that prints JSON.
func ask[T any](ctx context.Context, program string, args ...string) (answer T, err error) {
	out, err := run(ctx, program, args...)
	if err != nil {
		return answer, err
	}
	if err := json.Unmarshal(out, &answer); err != nil {
		return answer, fmt.Errorf("read the output of %s %q: %w", program, args, err)
	}
	return answer, nil
}

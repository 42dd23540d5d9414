package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// exitCodes translates the exit codes of sheep and sheep-nbd (docs/reference/scripts.md).
var exitCodes = map[int]codes.Code{
	1:  codes.FailedPrecondition,
	2:  codes.Unavailable,
	3:  codes.AlreadyExists,
	4:  codes.ResourceExhausted,
	5:  codes.NotFound,
	64: codes.InvalidArgument,
}

// run runs sheep or sheep-nbd and returns its output. Both read SHEEP_ADDRESS and the token
// themselves.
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

// sheepVDI runs `sheep vdi`. Callers put "--" before names, so that no name becomes an option.
func sheepVDI(ctx context.Context, args ...string) error {
	_, err := run(ctx, "sheep", append([]string{"vdi"}, args...)...)
	return err
}

// vdi is a row of `sheep vdi list`: a disk or a snapshot.
type vdi struct {
	Kind        string
	Name        string
	Tag         string
	Size        int64
	Copies      int
	Created     time.Time
	MultiWriter bool
	Attributes  map[string]string
}

func (v vdi) isSnapshot() bool { return v.Kind == "s" }

// listVDIs returns the rows that keep accepts: of all VDIs, or of the one that is named.
func listVDIs(ctx context.Context, keep func(vdi) bool, name ...string) ([]vdi, error) {
	rows, err := ask[[]vdi](ctx, "sheep", append([]string{"vdi", "list", "--json", "--"}, name...)...)
	return slices.DeleteFunc(rows, func(v vdi) bool { return !keep(v) }), err
}

// findVolume returns a disk, or the code NotFound.
func findVolume(ctx context.Context, id string) (vdi, error) {
	if err := need("volume id", id); err != nil {
		return vdi{}, err
	}
	missing := status.Errorf(codes.NotFound, "there is no volume %q", id)
	if strings.ContainsAny(id, ":/\x00") {
		return vdi{}, missing
	}
	rows, err := listVDIs(ctx, func(v vdi) bool { return !v.isSnapshot() }, id)
	if err != nil || len(rows) == 0 {
		return vdi{}, cmp.Or(err, missing)
	}
	return rows[0], nil
}

// The driver's attributes of a VDI.
const (
	// sourceKey names what the volume was made of. CreateVolume sets it last.
	sourceKey = "csi.source"
	// nodeKey and a node's id: the volume is published there. See publish.go.
	nodeKey = "csi.node."
	// formattingKey says that mkfs began and did not finish.
	formattingKey = "csi.formatting"
)

func setAttribute(ctx context.Context, volume, key, value string) error {
	return sheepVDI(ctx, "setattr", "--", volume, key, value)
}

func deleteAttribute(ctx context.Context, volume, key string) error {
	return ignore(codes.NotFound, sheepVDI(ctx, "setattr", "-d", "--", volume, key))
}

package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// fileSystems are those that volumes can have. Their mkfs skips the discard: a new VDI is empty.
var fileSystems = map[string]struct {
	magicAt int
	magic   string
	mkfs    []string
	zeroed  []string // further arguments of mkfs for a device that holds only zeros
	options []string // of mount
	least   int64    // bytes that mkfs demands
}{
	"ext4": {1080, "\x53\xef", []string{"-q", "-F", "-b", "4096", "-m", "0", "-E", "nodiscard"},
		[]string{"-E", "nodiscard,assume_storage_prezeroed=1"}, nil, 0},
	// A clone has the UUID of its source, and both may be mounted on one machine.
	"xfs": {0, "XFSB", []string{"-q", "-f", "-K"}, nil, []string{"nouuid"}, 300 << 20},
}

// What a device may hold instead of a file system.
const (
	blank   = "nothing"
	unknown = "unknown data"
)

// headBytes covers the signatures of file systems, partition tables, LVM and LUKS.
const headBytes = 1 << 20

// identify says what a device holds, given its first bytes.
func identify(head []byte) string {
	const xfsInProgress = 126 // mkfs.xfs clears this byte last, and mkfs.ext4 writes its magic last
	if len(head) > xfsInProgress && bytes.HasPrefix(head, []byte(fileSystems["xfs"].magic)) && head[xfsInProgress] != 0 {
		return unknown
	}
	for _, name := range []string{"xfs", "ext4"} { // the longer magic first
		if f := fileSystems[name]; len(head) > f.magicAt && bytes.HasPrefix(head[f.magicAt:], []byte(f.magic)) {
			return name
		}
	}
	if len(head) > 0 && bytes.Count(head, []byte{0}) == len(head) {
		return blank
	}
	return unknown
}

func readHead(device string) ([]byte, error) {
	f, err := os.Open(device)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, headBytes))
}

// prepare makes or checks the file system, and returns its type. It formats only a blank device or
// one whose mkfs was interrupted: a damaged superblock must not cost the data behind it.
func prepare(ctx context.Context, v vdi, device, wanted string, readOnly bool) (string, error) {
	head, err := readHead(device)
	if err != nil {
		return "", err
	}
	found := identify(head)
	mark, marked := v.Attributes[formattingKey]
	switch {
	case !readOnly && (found == blank || found == unknown && mark == v.scope()):
		wanted = cmp.Or(wanted, "ext4")
		return wanted, format(ctx, v, device, wanted)
	case found == blank || found == unknown || found != cmp.Or(wanted, found):
		return "", status.Errorf(codes.FailedPrecondition, "volume %q holds %s instead of %s, and is left as it is", v.Name, found, cmp.Or(wanted, "a file system"))
	case readOnly:
		return found, nil
	case marked: // it must be gone before the volume gets data
		err = deleteAttribute(ctx, v.Name, formattingKey)
	}
	if err == nil && found == "ext4" {
		err = checkExt4(device)
	}
	return found, err
}

func format(ctx context.Context, v vdi, device, fsType string) error {
	if err := setAttribute(ctx, v.Name, formattingKey, v.scope()); err != nil {
		return err
	}
	f := fileSystems[fsType]
	mkfs := func(more ...string) error {
		return tool("mkfs."+fsType, slices.Concat(f.mkfs, more, []string{device})...)
	}
	// Without the hint, ext4 zeroes a 64th of the volume. e2fsprogs before 1.47 refuse it.
	if f.zeroed == nil || !unwritten(ctx, v) || mkfs(f.zeroed...) != nil {
		if err := mkfs(); err != nil {
			return err
		}
	}
	return deleteAttribute(ctx, v.Name, formattingKey)
}

// unwritten reports whether the cluster confirms that no block of a volume holds data.
func unwritten(ctx context.Context, v vdi) bool {
	return eachRange(ctx, v, vdi{}, 0, func(_, _ uint64) error { return errors.New("it holds data") }) == nil
}

// checkExt4 makes the repairs that are safe without a person.
func checkExt4(device string) error {
	const repaired = 1
	err := tool("e2fsck", "-p", device)
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == repaired {
		return nil
	}
	return err
}

// tool runs a program that changes a file system. No deadline interrupts it.
func tool(program string, args ...string) error {
	if out, err := exec.Command(program, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %.1000s", program, err, bytes.TrimSpace(out))
	}
	return nil
}

package setup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/cluster/metafile"
	"github.com/sheepdog-go/sheepdog/cluster/nodedir"
)

// peekers read the kinds of file system that may hold a node. They get an empty, private directory.
var peekers = map[string]func(ctx context.Context, device, dir string) (contents, error){"ext4": peekExt4, "xfs": peekXFS}

// peek reads an unmounted file system without replaying its journal, and writes nothing to it.
func peek(ctx context.Context, device, kind string) (contents, error) {
	if peekers[kind] == nil {
		return contents{}, fmt.Errorf("it is of the kind %s", kind)
	}
	dir, err := os.MkdirTemp("/run", "sheep-setup-")
	if err != nil {
		return contents{}, err
	}
	defer os.RemoveAll(dir)
	return peekers[kind](ctx, device, dir)
}

// peekXFS detaches its mount at once, so that it ends with this process.
func peekXFS(_ context.Context, device, dir string) (contents, error) {
	if err := unix.Mount(device, dir, "xfs", unix.MS_RDONLY|unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, "norecovery"); err != nil {
		return contents{}, fmt.Errorf("mount it read-only: %w", err)
	}
	top, err := os.Open(dir)
	if err := errors.Join(err, unix.Unmount(dir, unix.MNT_DETACH)); err != nil {
		return contents{}, err
	}
	defer top.Close()
	return readContents(fmt.Sprintf("/proc/self/fd/%d", top.Fd()))
}

// recordBytesMax keeps a stranger's file with the name of a record from filling /run.
const recordBytesMax = 64 << 20

// peekExt4 has debugfs copy the node's records. A mount would not do: even with ro and noload, the
// kernel frees the files that were deleted while they were open.
func peekExt4(ctx context.Context, device, dir string) (contents, error) {
	debugfs := func(request string) (string, error) { return run(ctx, "debugfs", "-c", "-R", request, device) }
	copyOut := func(folder string, names ...string) (map[string]int64, error) {
		listing, err := debugfs("ls -p /" + folder)
		sizes := parseListing(listing)
		for name, size := range sizes {
			if err == nil && size <= recordBytesMax && slices.Contains(names, strings.TrimSuffix(name, metafile.Spare)) {
				_, err = debugfs(fmt.Sprintf("dump %s %s", filepath.Join("/", folder, name), filepath.Join(dir, folder, name)))
			}
		}
		return sizes, err
	}
	top, err := copyOut("", "identity")
	if _, listed := top["."]; err == nil && !listed { // debugfs exits with 0 in any case
		err = errors.New("debugfs finds no root directory")
	}
	if err == nil {
		err = os.Mkdir(filepath.Join(dir, nodedir.Epoch), 0o700)
	}
	if err == nil {
		_, err = copyOut(nodedir.Epoch, nodedir.IdentityName, keysName, nodedir.SavedMapName)
	}
	if err != nil {
		return contents{}, err
	}
	for _, name := range []string{".", "..", "lost+found"} {
		delete(top, name)
	}
	c, err := readContents(dir)
	c.empty = len(top) == 0
	return c, err
}

// listingLine is /INODE/MODE/UID/GID/NAME/SIZE/. A directory has no size, and an unused entry inode
// 0.
var listingLine = regexp.MustCompile(`(?m)^/[1-9]\d*/\d+/-?\d+/-?\d+/([^/]+)/(\d*)/$`)

// parseListing returns the sizes by name from the output of debugfs's "ls -p".
func parseListing(text string) map[string]int64 {
	sizes := map[string]int64{}
	for _, m := range listingLine.FindAllStringSubmatch(text, -1) {
		sizes[m[1]], _ = strconv.ParseInt(m[2], 10, 64)
	}
	return sizes
}

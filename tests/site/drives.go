package main

import (
	"bytes"
	"errors"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/tests/site/model"
)

const (
	dataDir    = "/var/lib/sheepdog"
	driveBytes = 4 << 30
)

func (h *host) driveImage() string { return h.site.path(h.name + ".drive") }

// newDrive puts a blank drive into a host that is off.
func (h *host) newDrive() {
	h.removeDrive()
	h.site.need(os.WriteFile(h.driveImage(), nil, 0o600))
	h.site.need(os.Truncate(h.driveImage(), driveBytes))
	device, err := output(exec.Command("/sbin/losetup", "--find", "--show", h.driveImage()))
	h.site.need(err)
	h.drive = strings.TrimSpace(device)
}

func (h *host) removeDrive() {
	if h.drive != "" {
		exec.Command("/sbin/losetup", "--detach", h.drive).Run()
		os.Remove(h.driveImage())
		h.drive = ""
	}
}

// openDrive opens the top of the file system on the host's drive. It returns nil if that is not
// mounted, so that no trouble can hit a file system of this machine.
func (h *host) openDrive() *os.File {
	top, err := os.Open(h.file(dataDir))
	if err != nil {
		return nil
	}
	var dir, device unix.Stat_t
	if unix.Fstat(int(top.Fd()), &dir) != nil || unix.Stat(h.drive, &device) != nil || dir.Dev != device.Rdev {
		top.Close()
		return nil
	}
	return top
}

// loseCache ends the drive's file system without writing its cache or its log, as xfstests does to
// imitate a power cut.
func (h *host) loseCache() {
	const shutdown, noLogFlush = 0x8004587d, 2 // EXT4_IOC_SHUTDOWN
	if top := h.openDrive(); top != nil {
		defer top.Close()
		h.site.need(unix.IoctlSetPointerInt(int(top.Fd()), shutdown, noLogFlush))
	}
}

// awaitUnmount waits for the kernel, which unmounts the drive some time after the host has ended.
func (h *host) awaitUnmount() {
	h.site.need(h.site.within(time.Minute, func() error {
		if _, err := os.Stat("/sys/fs/ext4/" + filepath.Base(h.drive)); err == nil {
			return errors.New(h.drive + " stays mounted")
		}
		return nil
	}))
}

// spoilSector overwrites a sector that is in use, in some file that has data of a guest.
func (h *host) spoilSector(r *rand.Rand) {
	const sector, largest = 512, 8 << 20
	top := h.openDrive()
	if top == nil {
		return
	}
	top.Close()
	var files []string
	root := h.file(dataDir)
	filepath.WalkDir(root, func(path string, _ fs.DirEntry, _ error) error {
		if info, err := os.Lstat(path); err == nil && info.Mode().IsRegular() && info.Size() <= largest {
			files = append(files, path)
		}
		return nil
	})
	for _, i := range r.Perm(len(files)) {
		data, _ := os.ReadFile(files[i])
		if !bytes.Contains(data, []byte(model.Magic)) {
			continue
		}
		for _, n := range r.Perm(len(data) / sector) {
			if bytes.Count(data[n*sector:][:sector], []byte{0}) == sector {
				continue
			}
			if file, err := os.OpenFile(files[i], os.O_WRONLY|os.O_SYNC, 0); err == nil {
				h.site.log.note("%s: the sector at %d of %s goes bad", h, n*sector, strings.TrimPrefix(files[i], h.file("")))
				file.WriteAt(bytes.Repeat([]byte{0xbd}, sector), int64(n*sector))
				file.Close()
			}
			return
		}
	}
}

// usedBytes is what df shows for the drive, or 0 if the host has none mounted.
func (h *host) usedBytes() int64 {
	top := h.openDrive()
	if top == nil {
		return 0
	}
	defer top.Close()
	var space unix.Statfs_t
	h.site.need(unix.Fstatfs(int(top.Fd()), &space))
	return int64(space.Blocks-space.Bfree) * space.Bsize
}

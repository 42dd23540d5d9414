package nbdkernel

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// AnyDevice in ParseDevice: the kernel picks one.
const AnyDevice = -1

// ParseDevice reads /dev/nbd4, nbd4, or /dev/nbd for any that is free.
func ParseDevice(text string) (index int, err error) {
	digits, ok := strings.CutPrefix(strings.TrimPrefix(text, "/dev/"), "nbd")
	if ok && digits == "" {
		return AnyDevice, nil
	}
	n, err := strconv.ParseUint(digits, 10, 20) // the kernel's minor numbers have 20 bits
	if !ok || err != nil || digits != strconv.FormatUint(n, 10) {
		return 0, fmt.Errorf("'%s' is not an NBD device: use /dev/nbdN, or /dev/nbd for any free device", text)
	}
	return int(n), nil
}

// DeviceName is the device's file.
func DeviceName(index int) string { return fmt.Sprintf("/dev/nbd%d", index) }

// Device is what the kernel shows of an attached device.
type Device struct {
	Index     int
	PID       int    // who attached it; gone, if that one was killed
	Size      uint64 // bytes
	BlockSize uint64 // its sector, bytes
	ReadOnly  bool
	Backend   string // who may bring new sockets; "": the kernel does not know such a thing
	Detached  bool   // it has no disk any more, and stays only until its last user closes it
}

// view is the kernel's directories /sys, /dev and /proc, held open. Paths would not do: a process
// that was started in an initial ramdisk, for the device on which the root is, stays behind when
// the root is switched, and finds nothing by path afterwards. It would take its device for
// detached.
type view struct {
	sys, proc *os.Root
	dev       *os.File
	holdDir   string
	closeTime time.Duration // how long a program gets to close a device, before it counts as a user
}

func openView(root string) (*view, error) {
	v := &view{holdDir: holdDir, closeTime: closeTime}
	var err [3]error
	v.sys, err[0] = os.OpenRoot(filepath.Join(root, "sys"))
	v.proc, err[1] = os.OpenRoot(filepath.Join(root, "proc"))
	v.dev, err[2] = os.Open(filepath.Join(root, "dev"))
	if err := errors.Join(err[:]...); err != nil {
		v.close()
		return nil, fmt.Errorf("list the kernel's devices: %w", err)
	}
	return v, nil
}

func (v *view) close() {
	if v.sys != nil {
		v.sys.Close()
	}
	if v.proc != nil {
		v.proc.Close()
	}
	if v.dev != nil {
		v.dev.Close()
	}
}

// List finds all attached devices.
func List() ([]Device, error) {
	v, err := openView("/")
	if err != nil {
		return nil, err
	}
	defer v.close()
	return v.list(), nil
}

func blockName(index int) string { return fmt.Sprintf("nbd%d", index) }

func (v *view) read(index int, name string) (string, error) {
	b, err := v.sys.ReadFile("block/" + blockName(index) + "/" + name)
	return strings.TrimSpace(string(b)), err
}

// attribute reads a file of /sys, or returns "".
func (v *view) attribute(name string) string {
	b, _ := v.sys.ReadFile(name)
	return strings.TrimSpace(string(b))
}

// look reads a device, and says whether it is attached.
func (v *view) look(index int) (Device, bool) {
	d := Device{Index: index}
	pid, err := v.read(index, "pid")
	if err != nil {
		return d, false
	}
	d.PID, _ = strconv.Atoi(pid)
	d.Backend, _ = v.read(index, "backend")
	size, _ := v.read(index, "size")
	sectors, _ := strconv.ParseUint(size, 10, 55)
	d.Size = sectors * 512 // whatever the device's own block size
	block, _ := v.read(index, "queue/logical_block_size")
	if d.BlockSize, err = strconv.ParseUint(block, 10, 16); err != nil {
		d.BlockSize = 512
	}
	ro, _ := v.read(index, "ro")
	d.ReadOnly = ro == "1"
	d.Detached = markedDetached(v.holdDir, d)
	return d, true
}

func (v *view) list() []Device {
	var list []Device
	names, _ := fs.Glob(v.sys.FS(), "block/nbd*")
	for _, name := range names {
		index, err := ParseDevice(path.Base(name))
		if err != nil || index == AnyDevice {
			continue
		}
		if d, attached := v.look(index); attached {
			list = append(list, d)
		}
	}
	slices.SortFunc(list, func(a, b Device) int { return a.Index - b.Index })
	return list
}

// partitions lists the directories of a disk's partitions in /sys.
func (v *view) partitions(disk string) []string {
	dirs, _ := fs.Glob(v.sys.FS(), fmt.Sprintf("block/%s/%[1]sp*", disk))
	return dirs
}

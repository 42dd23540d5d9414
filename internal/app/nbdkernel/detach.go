package nbdkernel

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/wait"
)

const (
	closeTime    = 2 * time.Second  // for a program to close a device
	udevTime     = 30 * time.Second // for udev, which also runs LVM and mdadm
	goneTime     = 5 * time.Second  // for the kernel to free a device; udev may be out of sight
	serverTime   = 30 * time.Second // for a server to flush and unlock its VDI
	pollInterval = 50 * time.Millisecond
)

// notAttached is an fs.ErrNotExist in words of its own.
type notAttached struct{ index int }

func (e notAttached) Error() string {
	return fmt.Sprintf("detach %s: it is not attached", DeviceName(e.index))
}

func (e notAttached) Is(target error) bool { return target == fs.ErrNotExist }

// inUse is the refusal of a detach.
type inUse struct {
	index    int
	by       users
	unserved bool // the users cannot end while their requests wait
}

func (e inUse) Error() string {
	wayOut := e.by.wayOut() + " first"
	if e.unserved {
		wayOut = "its requests wait for a server, so first start `sheep-nbd -c` again, and then " + e.by.wayOut()
	}
	return fmt.Sprintf("detach %s: it is in use by %s; %s (-f detaches it anyway)", DeviceName(e.index), e.by, wayOut)
}

// unflushed is the error of a detach that has taken place.
type unflushed struct {
	index int
	why   string
}

func (e unflushed) Error() string {
	return fmt.Sprintf("%s is detached, but its last writes may be lost: %s", DeviceName(e.index), e.why)
}

// Detach takes a device away from the kernel, and waits until its partitions are gone and its
// server has given the disk back. If it is in use, that takes force: its users lose what they have
// not written yet, and the device stays, without a disk, until they close it. Without force, a nil
// error says that no write has failed or is still unflushed. warn is told what remains.
func Detach(ctx context.Context, k Kernel, index int, force bool, warn func(string)) error {
	v, err := openView("/")
	if err != nil {
		return err
	}
	defer v.close()
	return v.detachAndWait(ctx, k, index, force, warn)
}

func (v *view) detachAndWait(ctx context.Context, k Kernel, index int, force bool, warn func(string)) error {
	d, attached := v.look(index)
	if !attached {
		return notAttached{index}
	}
	server, _ := readHold(v.holdDir, index)
	err := v.detach(ctx, k, d, force, warn)
	if _, detached := errors.AsType[unflushed](err); err != nil && !detached {
		return err
	}
	err = cmp.Or(err, v.awaitServer(ctx, d, server))
	if err != nil && force {
		warn(err.Error())
		return nil
	}
	return err
}

// awaitServer waits until the server of a detached device has ended. Its error is an unflushed.
func (v *view) awaitServer(ctx context.Context, d Device, server string) error {
	index := d.Index
	for began := time.Now(); ; {
		busy, _ := served(v.holdDir, index)
		if now, _ := readHold(v.holdDir, index); now != server {
			return nil
		}
		if !busy {
			break
		}
		if time.Since(began) > serverTime || wait.Sleep(ctx, pollInterval) != nil {
			return unflushed{index, server + " has not flushed and unlocked its VDI yet; keep it running, and see `sheep status`"}
		}
	}
	if why := readFailure(v.holdDir, index); why != "" && strings.HasSuffix(server, " for "+d.Backend) {
		return unflushed{index, why}
	}
	return nil
}

// detach disconnects a device, and waits until it is gone.
func (v *view) detach(ctx context.Context, k Kernel, d Device, force bool, warn func(string)) (err error) {
	name := DeviceName(d.Index)
	var claim *os.File
	var lost error
	if !force {
		if claim, err = v.claim(ctx, d); err != nil {
			return err
		}
		if claim != nil && !v.unserved(d) {
			err = v.writeBack(ctx, d.Index)
		}
		if err != nil && errors.Is(err, ctx.Err()) {
			claim.Close()
			return inUse{index: d.Index, by: users{{name: "writes that Linux has cached"}}}
		} else if err != nil {
			lost = unflushed{d.Index, fmt.Sprintf("write the cached pages: %v", err)}
		}
	}
	err = v.disconnect(k, d)
	claim.Close()
	if err != nil {
		return err
	}
	if by, gone := v.awaitGone(ctx, d, goneTime); !gone {
		warn(fmt.Sprintf("%s is detached, but stays in use by %s; %s to free the device", name, by, by.wayOut()))
	} else if len(v.partitions(blockName(d.Index))) > 0 {
		select {
		case <-v.rescan(d.Index):
		case <-time.After(goneTime): // somebody has attached another disk
		}
	}
	return lost
}

// unserved says that a device is ours and has no server. Its requests wait for the dead timeout.
func (v *view) unserved(d Device) bool {
	busy, _ := served(v.holdDir, d.Index)
	return !busy && d.Backend != ""
}

// disconnect marks the device first, so that its server finds the mark when its connections end.
func (v *view) disconnect(k Kernel, d Device) error {
	if now, attached := v.look(d.Index); !attached || now.Backend != d.Backend {
		return nil // somebody else was faster
	}
	markDetached(v.holdDir, d)
	if err := k.Disconnect(d.Index); err != nil {
		if !d.Detached {
			unmark(v.holdDir, d.Index)
		}
		return fmt.Errorf("detach %s: %w", DeviceName(d.Index), err)
	}
	return nil
}

// claim waits until a device has no users, and opens it exclusively: nothing can be mounted from it
// or built on it then. The file is nil if the device does not answer. What cannot be found out
// counts as a user. udev does not while the device has no server: it only reads, and only the
// detach ends that read.
func (v *view) claim(ctx context.Context, d Device) (*os.File, error) {
	index := d.Index
	for p := newPatience(v.closeTime); ; {
		by, unserved := v.users(index), v.unserved(d)
		if unserved {
			by = slices.DeleteFunc(by, func(u user) bool { return u.stay == staysBriefly })
		}
		if len(by) == 0 {
			f, err := v.open(blockName(index), syscall.O_EXCL)
			switch {
			case err == nil, errors.Is(err, os.ErrDeadlineExceeded), errors.Is(err, syscall.ENXIO):
				return f, nil
			case !errors.Is(err, syscall.EBUSY):
				return nil, inUse{index, users{{name: fmt.Sprintf("something unknown (%v)", err)}}, unserved}
			}
		}
		if !p.waitFor(ctx, by) {
			return nil, inUse{index, by, unserved}
		}
	}
}

// awaitGone waits until the kernel has freed a device that was detached, or returns who keeps it.
func (v *view) awaitGone(ctx context.Context, d Device, limit time.Duration) (by users, gone bool) {
	there := func() bool {
		now, attached := v.look(d.Index)
		return attached && now.PID == d.PID && now.Backend == d.Backend
	}
	for p := newPatience(limit); there(); {
		if by = v.users(d.Index); !p.waitFor(ctx, by) {
			return by, !there()
		}
	}
	return nil, true
}

// patience bounds a wait for the users of a device. Its limit begins again while udev has the
// device.
type patience struct {
	limit       time.Duration
	began, idle time.Time
	looked      time.Time // when the last search for users began, which can take longer than limit
}

func newPatience(limit time.Duration) *patience {
	now := time.Now()
	return &patience{limit, now, now, now}
}

// waitFor pauses, or returns false if these users are not expected to leave.
func (p *patience) waitFor(ctx context.Context, by users) bool {
	if by.has(staysBriefly) && time.Since(p.began) < udevTime {
		p.idle = time.Now()
	}
	if by.has(staysAlways) || p.looked.Sub(p.idle) >= p.limit || wait.Sleep(ctx, pollInterval) != nil {
		return false
	}
	p.looked = time.Now()
	return true
}

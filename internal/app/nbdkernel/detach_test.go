package nbdkernel

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/nbd"
)

func memDisk() *nbd.MemBackend {
	mem := nbd.NewMemBackend()
	mem.Add(nbd.ExportInfo{Size: 1 << 20, MultiConn: true})
	return mem
}

// attachFails returns the error of an attach.
func attachFails(t *testing.T, k Kernel, cfg Config) string {
	t.Helper()
	w := Watch(memDisk())
	server, err := nbd.NewServer(nbd.Config{}, w)
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	if _, err = Attach(t.Context(), k, server, w, cfg); err == nil {
		t.Fatal("it was attached")
	}
	return err.Error()
}

func TestAttachWaitsWhileTheFreeDeviceIsOpen(t *testing.T) {
	k := newFakeKernel(t)
	k.opens = 2
	serve(t, k, memDisk(), k.config(0), nil).end(t)

	k.opens = 1000
	k.lay("proc/9000001/fd/3 -> /dev/nbd1", "proc/9000001/comm = less")
	cfg := k.config(1)
	cfg.OpenTimeout = 100 * time.Millisecond
	if err := attachFails(t, k, cfg); !strings.Contains(err, "less (process 9000001)") {
		t.Error(err)
	}
}

func TestAttachWaitsForTheLastServer(t *testing.T) {
	for _, device := range []int{0, AnyDevice} {
		k := newFakeKernel(t)
		last, err := hold(k.config(0).HoldDir, 0)
		if err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(2*pollInterval, last.release)
		serve(t, k, memDisk(), k.config(device), nil).end(t)
	}
}

// stillOpenKernel detaches as Linux does while a device is open: the device stays in /sys. It goes
// on accepting sockets, as it does after an ioctl, and before 6.14.
type stillOpenKernel struct {
	*fakeKernel
	disc bool // the server gets to read the DISC
}

func (k stillOpenKernel) Disconnect(index int) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, s := range k.devices[index].slots {
		if k.disc {
			s.c.Write(command(2, 0, nil))
		}
		s.c.Close()
	}
	return nil
}

func TestDetachOfAnOpenDeviceIsNotUndone(t *testing.T) {
	for _, how := range []string{"by another program", "by force", "by force, without a server"} {
		t.Run(how, func(t *testing.T) {
			k := stillOpenKernel{newFakeKernel(t), how == "by another program"}
			s := serve(t, k, memDisk(), k.config(0), nil)
			ended := make(chan struct{})
			if how == "by force, without a server" {
				s.end(t)
				close(ended)
			} else {
				go func() { defer close(ended); <-s.ended; s.a.Release() }()
			}
			var warning string
			if k.disc {
				k.Disconnect(0)
			} else if err := k.view().detachAndWait(t.Context(), k, 0, true, func(text string) { warning += text }); err != nil || !strings.Contains(warning, "guest-root") {
				t.Errorf("%v; the warning is %q", err, warning)
			}
			select {
			case <-ended:
			case <-time.After(20 * time.Second):
				t.Fatal("the device is still served")
			}
			if err := attachFails(t, k, k.config(0)); !strings.Contains(err, "still in use by the mapped device guest-root") {
				t.Error(err)
			}
			next := serve(t, k, memDisk(), k.config(AnyDevice), nil)
			if next.end(t); next.a.Index() != 1 {
				t.Errorf("the disk is attached as device %d", next.a.Index())
			}
		})
	}
}

// A mark of an earlier attachment says nothing about one that an older release has made.
func TestMarkNamesItsAttachment(t *testing.T) {
	dir, d := t.TempDir(), Device{PID: 7, Backend: "disk"}
	markDetached(dir, d)
	if !markedDetached(dir, d) || markedDetached(dir, Device{PID: 8, Backend: "disk"}) {
		t.Error("the mark is lost, or counts for another attachment")
	}
}

// idleDevice is a fake with a device that nobody uses, and that has no connections.
func idleDevice(t *testing.T) (*fakeKernel, *view) {
	k := newFakeKernel(t)
	k.unused = true
	k.Connect(0, &Request{Backend: "disk"})
	v := k.view()
	v.closeTime = closeTime
	return k, v
}

func TestDetachWaitsForUdevAndBrieflyForOthers(t *testing.T) {
	for _, c := range []struct {
		program  string
		closes   time.Duration
		served   bool
		detached bool
	}{
		{"(udev-worker)", udevTime / 2, true, true},
		{"systemd-udevd", udevTime / 2, true, true},
		{"(udev-worker)", 2 * udevTime, true, false},
		{"blkid", closeTime / 2, true, true},
		{"qemu", 2 * closeTime, true, false},
		{"(udev-worker)", 2 * udevTime, false, true},
		{"qemu", 2 * closeTime, false, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			k, v := idleDevice(t)
			if c.served {
				server, err := hold(v.holdDir, 0)
				if err != nil {
					t.Fatal(err)
				}
				defer server.release()
				defer time.AfterFunc(c.closes+time.Second, server.release).Stop()
			}
			k.lay("proc/9000001/fd/3 -> /dev/nbd0", "proc/9000001/comm = "+c.program)
			defer time.AfterFunc(c.closes, func() { os.RemoveAll(filepath.Join(k.root, "proc/9000001")) }).Stop()
			err := v.detachAndWait(t.Context(), k, 0, false, func(text string) { t.Error(text) })
			if _, refused := errors.AsType[inUse](err); refused == c.detached || k.attached(0) == c.detached {
				t.Errorf("%+v: %v", c, err)
			}
			if err != nil && strings.Contains(err.Error(), "start `sheep-nbd -c` again") == c.served {
				t.Errorf("%+v: the advice is %v", c, err)
			}
		})
	}
}

// A failed flush is an error, and with -f a warning.
func TestDetachReportsAFailedFlush(t *testing.T) {
	for _, force := range []bool{false, true} {
		k, v := idleDevice(t)
		server, err := hold(v.holdDir, 0)
		if err != nil || server.write("disk", 4) != nil {
			t.Fatal(err)
		}
		server.fail(errors.New("no space"))
		server.release()
		var said string
		if err = v.detachAndWait(t.Context(), k, 0, force, func(text string) { said = text }); err != nil {
			said = err.Error()
		}
		_, connections := readHold(v.holdDir, 0)
		if (err == nil) != force || !strings.HasSuffix(said, "may be lost: no space") || connections != 4 || k.attached(0) {
			t.Errorf("force=%v: %v; %d connections; it says %q", force, err, connections, said)
		}
	}
}

func TestDetachWaitsForTheServer(t *testing.T) {
	for _, ends := range []time.Duration{serverTime / 2, 2 * serverTime} {
		synctest.Test(t, func(t *testing.T) {
			k, v := idleDevice(t)
			server, err := hold(v.holdDir, 0)
			if err != nil {
				t.Fatal(err)
			}
			defer server.release()
			defer time.AfterFunc(ends, server.release).Stop()
			began := time.Now()
			err = v.detachAndWait(t.Context(), k, 0, false, func(text string) { t.Error(text) })
			if waited := time.Since(began); waited < min(ends, serverTime) || (err != nil) != (ends > serverTime) {
				t.Errorf("the server ends after %v: %v after %v", ends, err, waited)
			}
		})
	}
}

package nbdkernel

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// view returns a view of the fake, which is closed with the test.
func (k *fakeKernel) view() *view {
	v, err := openView(k.root)
	if err != nil {
		k.t.Fatal(err)
	}
	cfg := k.config(0)
	v.holdDir, v.closeTime = cfg.HoldDir, cfg.closeTime
	k.t.Cleanup(v.close)
	return v
}

// lay makes files from lines "NAME = TEXT", and links from lines "NAME -> TARGET".
func (k *fakeKernel) lay(lines ...string) {
	for _, line := range lines {
		name, target, link := strings.Cut(line, " -> ")
		if !link {
			name, text, _ := strings.Cut(line, " = ")
			k.put(name, text+"\n")
			continue
		}
		name = filepath.Join(k.root, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o755), os.Symlink(target, name)); err != nil {
			k.t.Fatal(err)
		}
	}
}

func TestUsersAreNamedWithTheirWayOut(t *testing.T) {
	const p1, p2 = "sys/block/nbd1/nbd1p1/", "sys/block/nbd1/nbd1p2/"
	mount := func(process, number, dir, source string) string {
		return "proc/" + process + "/mountinfo = 30 1 " + number + " / " + dir + " rw - " + source + " rw"
	}
	for _, c := range []struct {
		files      []string
		names, way string
	}{
		{[]string{mount("self", "43:33", `/my\040disk`, "ext4 /dev/root")}, "the file system at '/my disk'", "run `umount '/my disk'`"},
		{[]string{mount("self", "0:40", "/mnt", "btrfs /dev/nbd1p2")}, "the file system at /mnt", "run `umount /mnt`"},
		{[]string{mount("self", "43:33", "/mnt", "ext4 x"), mount("9000001", "43:33", "/mnt", "ext4 x")}, "the file system at /mnt", "run `umount /mnt`"},
		{[]string{mount("9000001", "43:32", "/data", "xfs x")}, "the file system at /data in the mount namespace of nginx (process 9000001)", "unmount or close it"},
		{[]string{"proc/swaps = Filename\n/dev/nbd1p2 partition"}, "swap on /dev/nbd1p2", "run `swapoff /dev/nbd1p2`"},
		{[]string{"sys/block/loop3/loop/backing_file = /dev/nbd1", "sys/block/loop3/loop/autoclear = 0"}, "the loop device /dev/loop3", "run `losetup -d /dev/loop3`"},
		{[]string{"sys/block/loop3/loop/backing_file = /dev/nbd1p1", "sys/block/loop3/dev = 7:3", mount("self", "7:3", "/mnt", "ext4 x")},
			"the file system at /mnt, /dev/loop3", "end its users, and run `umount /mnt`"},
		{[]string{p1 + "holders/md127", p2 + "holders/md127", "sys/block/md127/md127p1/holders/dm-0",
			"sys/block/dm-0/dm/name = secret", "sys/block/dm-0/dm/uuid = CRYPT-LUKS2-1", "sys/block/dm-0/holders/dm-1",
			"sys/block/dm-1/dm/name = guest-root", "sys/block/dm-1/dm/uuid = LVM-1", "sys/block/dm-1/dev = 254:1", mount("self", "254:1", "/mnt", "ext4 x")},
			"the file system at /mnt, the LVM volume guest-root, the encrypted volume secret, the RAID array /dev/md127",
			"run `umount /mnt && dmsetup remove --retry guest-root && cryptsetup close secret && mdadm --stop /dev/md127`"},
		{[]string{"proc/9000001/fd/3 -> /dev/nbd1"}, "nginx (process 9000001)", "unmount or close it"},
		{[]string{"proc/9000001/fd/3 -> /dev/nbd1p2"}, "nginx (process 9000001)", "unmount or close it"},
		// These use other devices.
		{[]string{"proc/9000001/fd/3 -> /dev/nbd10", "proc/self/fd/3 -> /dev/nbd1", "proc/swaps = Filename\n/dev/nbd10 partition",
			"sys/block/loop3/loop/backing_file = /dev/nbd10", mount("self", "43:320", "/mnt", "tmpfs /dev/nbd1")}, "", ""},
	} {
		k := newFakeKernel(t)
		k.lay("sys/block/nbd1/dev = 43:32", p1+"dev = 43:33", p2+"dev = 43:34",
			"proc/self/ns/mnt -> mnt:[1]", "proc/9000001/ns/mnt -> mnt:[2]", "proc/9000001/comm = nginx")
		k.lay(c.files...)
		by := k.view().users(1)
		if c.names == "" && len(by) == 0 {
			continue
		}
		if by.String() != c.names || by.wayOut() != c.way {
			t.Errorf("with %q:\n%s; %s\nwant\n%s; %s", c.files, by, by.wayOut(), c.names, c.way)
		}
	}
}

package node

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/mounttable"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// The classes that a node detects.
const (
	classSSD = "ssd"
	classHDD = "hdd"
)

// detectClass is the class that the node reports for the drive in dir.
func (s *stores) detectClass(dir string) string {
	if s.class != "" || s.cfg.FS != nil {
		return cmp.Or(s.class, classSSD)
	}
	return classOfDevice("/sys", blockDevice(dir))
}

// blockDevice is the device that holds dir. Some file systems, such as btrfs, give their files a
// made-up device; then it is the one that is mounted.
func blockDevice(dir string) uint64 {
	dev := device(dir)
	mounts, _ := mounttable.Read()
	var st unix.Stat_t
	if unix.Major(dev) == 0 && unix.Stat(mounts.Holding(mounttable.Resolve(dir)).Source, &st) == nil && st.Mode&unix.S_IFMT == unix.S_IFBLK {
		return st.Rdev
	}
	return dev
}

// classOfDevice is hdd if the kernel says that the device rotates, and otherwise ssd.
func classOfDevice(sysfs string, dev uint64) string {
	dir, _ := filepath.EvalSymlinks(fmt.Sprintf("%s/dev/block/%d:%d", sysfs, unix.Major(dev), unix.Minor(dev)))
	for _, d := range []string{dir, filepath.Dir(dir)} { // a partition has the queue of its device
		if b, err := os.ReadFile(filepath.Join(d, "queue/rotational")); err == nil && dir != "" {
			if strings.TrimSpace(string(b)) == "1" {
				return classHDD
			}
			break
		}
	}
	return classSSD
}

// classOf is a drive's class: an operator's choice in the cluster map, or else the detected one.
func (s *stores) classOf(d *disk) string {
	if me := s.agreed().Node(s.member().Node); me != nil && me.Classes[d.UUID] != "" {
		return me.Classes[d.UUID]
	}
	return s.reportedClass(d)
}

// reportedClass detects the class of each drive once.
func (s *stores) reportedClass(d *disk) string {
	class, ok := s.classes.Load(d.UUID)
	if !ok {
		class, _ = s.classes.LoadOrStore(d.UUID, s.detectClass(d.Dir))
	}
	return class.(string)
}

// eligible lists the usable drives that have the class of a group's pool.
func (s *stores) eligible(id state.GroupID) []*disk {
	p := s.agreed().Pool(id.Pool())
	return slices.DeleteFunc(slices.Clone(s.disks()), func(d *disk) bool {
		return !d.usable() || p != nil && p.Class != "" && s.classOf(d) != p.Class
	})
}

// description is what the node tells the cluster of these drives.
func (ds *disks) description(disks []*disk) *state.Disks {
	c := &state.Disks{By: ds.Self(), Disks: registered(disks)}
	if !ds.Map().Served() { // an unformatted cluster lacks the other fields
		return c
	}
	c.FixedVNodes = ds.fixedVNodes
	for i := range c.Disks {
		j := slices.IndexFunc(disks, func(d *disk) bool { return d.UUID == c.Disks[i].UUID && d.store != nil })
		c.Disks[i].Class = ds.stores.reportedClass(disks[j])
	}
	return c
}

// reportClasses runs once per process. It tells the cluster what a registration cannot, since a
// node does not know the cluster's level yet when it registers.
func (ds *disks) reportClasses() {
	sub := ds.cons.Subscribe()
	defer sub.Cancel()
	for {
		if m := ds.Map(); m.Served() && m.Intact(ds.Self()) {
			if ds.tellClasses(m.Node(ds.Self().Node)) == nil || wait.Sleep(ds.life.ctx, movesPeriod) != nil {
				return
			}
			continue
		}
		select {
		case <-sub.C:
		case <-ds.life.ctx.Done():
			return
		}
	}
}

func (ds *disks) tellClasses(me *state.Node) error {
	s := ds.stores
	known := me.FixedVNodes == ds.fixedVNodes && !slices.ContainsFunc(s.disks(), func(d *disk) bool {
		return d.store != nil && slices.ContainsFunc(me.Disks, func(o state.Disk) bool { return o.UUID == d.UUID && o.Class != s.reportedClass(d) })
	})
	if known {
		return nil
	}
	s.opMu.Lock()
	defer s.opMu.Unlock()
	return ds.proposeDisks(ds.life.ctx, s.disks())
}

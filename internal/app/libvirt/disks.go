package libvirt

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/internal/app/nbdtab"
	"github.com/sheepdog-go/sheepdog/internal/app/platform"
)

// disk is a guest's disk that may be a VDI.
type disk struct {
	platform.Disk
	vdi    string // NAME[:SNAPSHOT]; "": not known
	remote bool   // see isRemote

	line nbdtab.Line // zero: it has none
	unit string      // "": a node, another program or a sheep-nbd that was started by hand serves it
	err  error       // why its unit cannot start
}

func (d disk) atNode() bool {
	return strings.HasPrefix(d.Path, "/run/sheepdog/") || strings.HasPrefix(d.Path, "/var/lib/sheepdog/")
}

func (d disk) servedReadOnly() bool { return d.line.Values("r", "read-only", "at") != nil }

// working says that the disk may be a VDI, and is not a snapshot.
func (d disk) working() bool { return d.vdi != "" && !strings.Contains(d.vdi, ":") }

// own says that the guest writes the disk itself. Other guests may read any other disk as well.
func (d disk) own() bool { return !d.ReadOnly && !d.Backing }

// readDisks finds the guest's disks and their servers. It leaves out those that are surely no VDIs.
func (s *step) readDisks(definition io.Reader) error {
	domain, err := platform.ParseDomain(definition)
	all := domain.Disks
	for _, d := range domain.Disks {
		all = append(all, s.chainBelow(d)...)
	}
	all = slices.DeleteFunc(all, func(d platform.Disk) bool { return d.Kind == platform.File })
	if s.uuid = domain.UUID; len(all) == 0 {
		return err
	}
	table, err := nbdtab.Read(s.path(cmp.Or(s.Table, nbdtab.File)))
	if !errors.Is(err, fs.ErrNotExist) {
		s.warn(err) // the guest may have nothing to do with Sheepdog
	}
	for _, found := range all {
		d := resolve(found, table)
		if d.unit != "" && (!s.hasSystemd() || s.isServed(d) && s.isStopped(d.unit)) {
			d.unit, d.err = "", nil
		}
		if d.unit == "" && !d.atNode() {
			if d.remote = s.isRemote(d); d.vdi == "" || !d.remote && s.isForeign(d) {
				continue
			}
		}
		s.disks = append(s.disks, d)
	}
	return nil
}

const unitBytesMax = 255 // systemd.unit(5)

// resolve finds the service whose line has the disk's path, or whose default socket that is.
func resolve(found platform.Disk, table nbdtab.Table) disk {
	d := disk{Disk: found, vdi: found.Export}
	i := slices.IndexFunc(table, func(l nbdtab.Line) bool {
		return d.Path != "" && slices.Contains(l.Values("k", "socket", "plain-socket", "vhost-user", "c", "connect"), d.Path)
	})
	name, isSocket := strings.CutSuffix(path.Base(d.Path), ".sock")
	switch _, err := table.Find(name); {
	case i >= 0:
		d.line = table[i]
		name, d.vdi = nbdtab.Unescape(d.line.Name), d.line.Words[0]
		d.ReadOnly = d.ReadOnly || d.servedReadOnly()
		if _, err := table.Find(name); err != nil {
			d.err = fmt.Errorf("nbdtab: %w", err)
		}
	case isSocket && path.Dir(d.Path) == nbdtab.SocketDir && errors.Is(err, fs.ErrNotExist):
		d.vdi = cmp.Or(d.vdi, name)
	default:
		return d
	}
	if d.unit = "sheep-nbd@" + nbdtab.Escape(name) + ".service"; len(d.unit) > unitBytesMax {
		d.err = fmt.Errorf("the name %s is too long for a service: give %s a line with a shorter name in %s", name, d.Path, nbdtab.File)
	}
	return d
}

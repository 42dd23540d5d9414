package libvirt

import (
	"cmp"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/internal/nbdtab"
)

type kind int

const (
	nbd kind = iota
	vhost
	device
)

// disk is a guest's disk that may be a VDI.
type disk struct {
	kind     kind
	path     string // of its socket or device; "": it uses TCP
	host     string // with TCP
	vdi      string // NAME[:SNAPSHOT]; "": not known
	readOnly bool
	shared   bool
	delay    uint // the seconds for which QEMU holds requests while it reconnects by NBD

	line nbdtab.Line // zero: it has none
	unit string      // "": a node, another program or a sheep-nbd that was started by hand serves it
	err  error       // why its unit cannot start
}

func (d disk) atNode() bool {
	return strings.HasPrefix(d.path, "/run/sheepdog/") || strings.HasPrefix(d.path, "/var/lib/sheepdog/")
}

func (d disk) servedReadOnly() bool { return d.line.Values("r", "read-only", "at") != nil }

// working says that the disk may be a VDI, and is not a snapshot.
func (d disk) working() bool { return d.vdi != "" && !strings.Contains(d.vdi, ":") }

// delayMin is the delay with which tests/e2e/nbd/claims passes.
const delayMin = 20

// reconnects says that the guest outlasts the moves of --direct (DC2).
func (d disk) reconnects() bool { return d.kind == nbd && d.delay >= delayMin }

// wantsDirect leaves out the disks that several guests may have. One that does not reconnect could
// join them by a hot plug, which the hook does not see.
func (d disk) wantsDirect() bool {
	return d.reconnects() && d.line.Number == 0 && d.working() && !d.readOnly && !d.shared
}

type diskElement struct {
	Type      string    `xml:"type,attr"`
	ReadOnly  *struct{} `xml:"readonly"`
	Shareable *struct{} `xml:"shareable"`
	Source    struct {
		Protocol string `xml:"protocol,attr"`
		Name     string `xml:"name,attr"`
		Path     string `xml:"path,attr"`
		Dev      string `xml:"dev,attr"`
		Host     struct {
			Name   string `xml:"name,attr"`
			Socket string `xml:"socket,attr"`
		} `xml:"host"`
		Reconnect struct {
			Delay uint `xml:"delay,attr"`
		} `xml:"reconnect"`
	} `xml:"source"`
	Backing *diskElement `xml:"backingStore"`
}

// parseDisks reads a domain, libvirt's status of a running one, or a single disk element.
func parseDisks(r io.Reader) (disks []disk, uuid string, err error) {
	var root struct {
		diskElement
		Disks   []diskElement `xml:"devices>disk"`
		Running []diskElement `xml:"domain>devices>disk"`
		UUID    string        `xml:"uuid"`
	}
	if err := xml.NewDecoder(r).Decode(&root); err != nil && err != io.EOF {
		return nil, "", fmt.Errorf("read the guest's definition: %w", err)
	}
	for rest := append(slices.Concat(root.Disks, root.Running), root.diskElement); len(rest) > 0; rest = rest[1:] {
		e := rest[0]
		if e.Backing != nil { // an external snapshot has put a file on top of it
			e.Backing.ReadOnly = new(struct{})
			rest = append(rest, *e.Backing)
		}
		d := disk{readOnly: e.ReadOnly != nil, shared: e.Shareable != nil, delay: e.Source.Reconnect.Delay}
		switch from := e.Source; {
		case e.Type == "vhostuser":
			d.kind, d.path = vhost, from.Path
		case e.Type == "block":
			d.kind, d.path = device, from.Dev
		case from.Protocol == "nbd":
			d.kind, d.path, d.host, d.vdi = nbd, from.Host.Socket, from.Host.Name, from.Name
		default:
			continue
		}
		disks = append(disks, d)
	}
	return disks, root.UUID, nil
}

// readDisks finds the guest's disks and their servers.
func (s *step) readDisks(definition io.Reader) error {
	disks, uuid, err := parseDisks(definition)
	if s.uuid = uuid; len(disks) == 0 {
		return err
	}
	table, err := nbdtab.Read(s.path(cmp.Or(s.Table, nbdtab.File)))
	if !errors.Is(err, fs.ErrNotExist) {
		s.warn(err) // the guest may have nothing to do with Sheepdog
	}
	for _, d := range disks {
		if d.resolve(table); d.kind == device && d.unit == "" {
			continue
		}
		if d.unit != "" && (!s.hasSystemd() || s.isServed(d) && s.isStopped(d.unit)) {
			d.unit, d.err = "", nil
		}
		s.disks = append(s.disks, d)
	}
	return nil
}

const unitBytesMax = 255 // systemd.unit(5)

// resolve finds the service whose line has the disk's path, or whose default socket that is.
func (d *disk) resolve(table nbdtab.Table) {
	i := slices.IndexFunc(table, func(l nbdtab.Line) bool {
		return d.path != "" && slices.Contains(l.Values("k", "socket", "plain-socket", "vhost-user", "c", "connect"), d.path)
	})
	name, isSocket := strings.CutSuffix(path.Base(d.path), ".sock")
	switch _, err := table.Find(name); {
	case i >= 0:
		d.line = table[i]
		name, d.vdi = nbdtab.Unescape(d.line.Name), d.line.Words[0]
		d.readOnly = d.readOnly || d.servedReadOnly()
		if _, err := table.Find(name); err != nil {
			d.err = fmt.Errorf("nbdtab: %w", err)
		}
	case isSocket && path.Dir(d.path) == nbdtab.SocketDir && errors.Is(err, fs.ErrNotExist):
		d.vdi = cmp.Or(d.vdi, name)
	default:
		return
	}
	if d.unit = "sheep-nbd@" + nbdtab.Escape(name) + ".service"; len(d.unit) > unitBytesMax {
		d.err = fmt.Errorf("the name %s is too long for a service: give %s a line with a shorter name in %s", name, d.path, nbdtab.File)
	}
}

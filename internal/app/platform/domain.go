package platform

import (
	"encoding/xml"
	"fmt"
	"io"
	"slices"
	"strconv"
)

// Kind is how QEMU reaches a disk.
type Kind int

// The kinds of disk. A disk of any other kind is left out of a [Domain].
const (
	NBD Kind = iota
	Vhost
	Device
	File
)

// Disk is a disk of a libvirt guest, or one of its backing stores.
type Disk struct {
	Kind       Kind
	Path       string // of its socket, device or file; "": it uses TCP
	Host, Port string // with TCP
	Export     string

	ReadOnly  bool
	Shareable bool // no migration copies it, unless it is named
	// Backing says that an overlay takes the guest's writes. Such a disk is not read-only, since
	// blockcommit writes it on the connection that QEMU has had from its start.
	Backing bool
	// Unexplored says that it is a qcow2 image, and that the XML leaves its backing store open.
	Unexplored bool
	// Reconnects says that the guest outlasts the moves of --direct (DC2).
	Reconnects bool
}

// delayMin is the reconnect delay, in seconds, with which tests/e2e/nbd/claims passes.
const delayMin = 20

// Domain is what libvirt's XML says about a guest.
type Domain struct {
	UUID  string
	Disks []Disk
	// Copying says that this QEMU is the target of a migration that copies storage, and that the
	// guest still runs on the source. libvirt does not say which disks it copies.
	Copying bool
}

type typed struct {
	Type string `xml:"type,attr"`
}

type diskElement struct {
	typed
	Driver    typed     `xml:"driver"`
	Format    typed     `xml:"format"` // of a backing store
	ReadOnly  *struct{} `xml:"readonly"`
	Shareable *struct{} `xml:"shareable"`
	Source    struct {
		Protocol string `xml:"protocol,attr"`
		Name     string `xml:"name,attr"`
		Path     string `xml:"path,attr"`
		Dev      string `xml:"dev,attr"`
		File     string `xml:"file,attr"`
		Host     struct {
			Name   string `xml:"name,attr"`
			Port   string `xml:"port,attr"`
			Socket string `xml:"socket,attr"`
		} `xml:"host"`
		Reconnect struct {
			Delay uint `xml:"delay,attr"`
		} `xml:"reconnect"`
	} `xml:"source"`
	Backing *diskElement `xml:"backingStore"`
}

type jobElement struct {
	Async string `xml:"async,attr"`
	Phase string `xml:"phase,attr"`
	Flags string `xml:"flags,attr"`
}

// ParseDomain reads a definition, libvirt's status of a running guest, or a single disk element.
func ParseDomain(r io.Reader) (Domain, error) {
	var root struct {
		diskElement
		Disks   []diskElement `xml:"devices>disk"`
		Running []diskElement `xml:"domain>devices>disk"`
		UUID    string        `xml:"uuid"`
		Job     jobElement    `xml:"job"`
	}
	if err := xml.NewDecoder(r).Decode(&root); err != nil && err != io.EOF {
		return Domain{}, fmt.Errorf("read the guest's definition: %w", err)
	}
	domain := Domain{UUID: root.UUID, Copying: root.Job.copies()}
	for _, top := range append(slices.Concat(root.Disks, root.Running), root.diskElement) {
		for e := &top; e != nil; e = e.Backing {
			if d, ok := e.disk(); ok {
				d.ReadOnly, d.Shareable, d.Backing = top.ReadOnly != nil, top.Shareable != nil, e != &top
				domain.Disks = append(domain.Disks, d)
			}
		}
	}
	return domain, nil
}

func (e *diskElement) disk() (d Disk, ok bool) {
	switch from := e.Source; {
	case e.Type == "vhostuser":
		d = Disk{Kind: Vhost, Path: from.Path}
	case e.Type == "block":
		d = Disk{Kind: Device, Path: from.Dev}
	case e.Type == "file":
		d = Disk{Kind: File, Path: from.File}
	case from.Protocol == "nbd":
		return Disk{Kind: NBD, Path: from.Host.Socket, Host: from.Host.Name, Port: from.Host.Port, Export: from.Name,
			Reconnects: from.Reconnect.Delay >= delayMin}, true
	}
	d.Unexplored = e.Backing == nil && (e.Driver.Type == "qcow2" || e.Format.Type == "qcow2")
	return d, d.Path != ""
}

// copies relies on libvirt recording the next phase before it lets the guest run on the target.
func (j jobElement) copies() bool {
	const nonShared = 1<<6 | 1<<7 // VIR_MIGRATE_NON_SHARED_DISK and _INC
	flags, _ := strconv.ParseUint(j.Flags, 0, 64)
	return j.Async == "migration in" && j.Phase == "prepare" && flags&nonShared != 0
}

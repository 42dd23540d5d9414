// Package platform reads what libvirt and Proxmox VE know about a guest's disks. An NBD client
// cannot say that it only reads, or that it reconnects, so its server looks that up here.
//
//	domain.go   libvirt's XML
//	qemu.go     QEMU's arguments, for a guest that was started by hand
//	use.go      how a process uses a socket
//
// libvirt writes a guest's status before QEMU runs, and again after each change. A disk that is
// being hot-plugged is not in it yet, and so counts as writable and as unable to reconnect.
package platform

import (
	"bytes"
	"cmp"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/sheepdog-go/sheepdog/internal/program"
)

// LibvirtDir has libvirt's files GUEST.pid and GUEST.xml for each running guest.
const LibvirtDir = "/run/libvirt/qemu"

// readersSuffix follows a socket's path in the name of a directory of the Proxmox VE plugin. That
// has links to the pid files of the guests that only read there.
const readersSuffix = ".readers"

// Use is how a process uses an export. The zero value is for a process that no platform describes.
type Use struct {
	ReadOnly   bool
	Reconnects bool // see Disk
	Copying    bool // see Domain
	Unlisted   bool // libvirt's status of the guest lacks the disk, as during a hot plug
	AtStart    bool // ReadOnly is from QEMU's arguments, which say nothing about a later disk
}

// Machine is the root directory of a host; "": this one's.
type Machine string

// Status returns libvirt's status of a running guest. Only root may read it.
func (m Machine) Status(guest string) (Domain, error) {
	f, err := os.Open(filepath.Join(string(m), LibvirtDir, guest+".xml"))
	if err != nil {
		return Domain{}, err
	}
	defer f.Close()
	return ParseDomain(f)
}

// LibvirtGuest returns the name of the guest whose QEMU a process is, or "".
func (m Machine) LibvirtGuest(pid int) string { return nameOf(pid, string(m)+LibvirtDir) }

// disksAt returns a process's guest, with only the disks at a socket's path or a loopback address.
func (m Machine) disksAt(pid int, address string) (domain Domain, ofStatus bool) {
	process := fmt.Sprintf("%s/proc/%d", m, pid)
	command, _ := os.ReadFile(process + "/cmdline")
	args := strings.Split(string(command), "\x00")
	if guest := m.LibvirtGuest(pid); guest != "" {
		status, err := m.Status(guest) // without it, all disks count as writable
		domain, ofStatus = status, err == nil
	} else if program.Name(filepath.Base(args[0])).IsQEMU() && !slices.Contains(args, "-id") { // Proxmox VE's option
		domain.Disks = parseCommand(args)
	}
	domain.Disks = slices.DeleteFunc(domain.Disks, func(d Disk) bool { return !d.isAt(address, process+"/cwd") })
	return domain, ofStatus
}

func (d Disk) isAt(address, dir string) bool {
	switch host, port, _ := net.SplitHostPort(address); {
	case d.Kind != NBD:
		return false
	case d.Path == "":
		return (d.Host == host || d.Host == "localhost") && cmp.Or(d.Port, "10809") == port
	case !filepath.IsAbs(d.Path):
		return sameFile(dir+"/"+d.Path, address)
	}
	return sameFile(d.Path, address)
}

// UseOf returns how a process uses an export at an address; "" stands for all exports.
func (m Machine) UseOf(pid int, address, export string) Use {
	if trusted(address+readersSuffix) && nameOf(pid, address+readersSuffix) != "" {
		return Use{ReadOnly: true}
	}
	domain, ofStatus := m.disksAt(pid, address)
	disks := slices.DeleteFunc(domain.Disks, func(d Disk) bool { return export != "" && d.Export != export })
	use := Use{ReadOnly: len(disks) > 0, Reconnects: len(disks) > 0, Copying: domain.Copying, Unlisted: ofStatus && len(disks) == 0}
	for _, d := range disks { // the server cannot tell their connections apart
		use.ReadOnly = use.ReadOnly && d.ReadOnly
		use.Reconnects = use.Reconnects && d.Reconnects
	}
	use.AtStart = use.ReadOnly && !ofStatus
	return use
}

// nameOf returns NAME if a directory's file NAME.pid has a process's number, and otherwise "".
func nameOf(pid int, dir string) string {
	files, _ := os.ReadDir(dir)
	for _, f := range files {
		if name, ok := strings.CutSuffix(f.Name(), ".pid"); ok {
			if b, _ := os.ReadFile(filepath.Join(dir, f.Name())); string(bytes.TrimSpace(b)) == strconv.Itoa(pid) {
				return name
			}
		}
	}
	return ""
}

// trusted says that no other user has made a file. A socket may lie in a directory such as /tmp.
func trusted(file string) bool {
	info, err := os.Lstat(file)
	return err == nil && slices.Contains([]int{0, os.Geteuid()}, int(info.Sys().(*syscall.Stat_t).Uid))
}

func sameFile(a, b string) bool {
	first, _ := os.Stat(a) // SameFile is false for nil
	second, _ := os.Stat(b)
	return a == b || os.SameFile(first, second)
}

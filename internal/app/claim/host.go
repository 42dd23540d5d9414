package claim

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
	"unicode"

	"github.com/sheepdog-go/sheepdog/internal/app/platform"
	"github.com/sheepdog-go/sheepdog/internal/program"
	"github.com/sheepdog-go/sheepdog/nbd"
)

// Process names a process for all time (G1). The zero value names none.
type Process struct {
	Boot  string `json:"boot"` // the kernel's boot ID
	PID   int    `json:"pid"`
	Start uint64 `json:"start"` // clock ticks since the boot
}

// Guest is who has a claim.
type Guest struct {
	Process
	Label string `json:"label"` // its program, its number and its host; or its device
	Boots bool   `json:"-"`     // it is surely not the target of a migration

	hidden bool // it is on this machine, but its process is out of sight
}

func (g Guest) program() program.Name { return program.In(g.Label) }

func (g Guest) host() string { return g.Label[strings.LastIndexByte(g.Label, ' ')+1:] }

// Host is the machine on which a Keeper runs.
type Host interface {
	// Behind returns the guest that made a connection, or false if that cannot be told.
	Behind(net.Conn) (Guest, bool)
	// Lives returns false only if the process has surely ended.
	Lives(Process) bool
	// Self is the process of the Keeper.
	Self() Process
	// OfLibvirt says that the process is one of libvirt's guests.
	OfLibvirt(Process) bool
	// UseOf returns what its platform says about a guest's disk at an address; "" is any export.
	UseOf(p Process, address, export string) platform.Use
}

// Processes is the Host whose guests are processes of this machine.
type Processes struct{}

// Behind implements Host. Over TCP it knows only a QEMU at a loopback address. Any other process
// may be a proxy, and any other address may lead to another server next time.
func (h Processes) Behind(c net.Conn) (Guest, bool) {
	_, tcp := c.(*net.TCPConn)
	if tcp && !c.LocalAddr().(*net.TCPAddr).IP.IsLoopback() {
		return Guest{}, false
	}
	p, name, err := findProcess(nbd.ProcessBehind(c))
	if err != nil || numberInProc() != os.Getpid() {
		_, unix := c.(*net.UnixConn)
		return Guest{hidden: tcp || unix}, false
	}
	if n := program.Of(p.PID); n.IsQEMU() {
		name = printable(string(n))
	} else if tcp && !h.OfLibvirt(p) {
		return Guest{}, false
	}
	return Guest{Process: p, Label: onThisHost(fmt.Sprint(name, " ", p.PID)), Boots: program.Boots(p.PID)}, true
}

// hiddenInterval is the least time between two warnings of hidden clients, which may be frequent
// probes.
const hiddenInterval = time.Hour

// identify is Host.Behind. It warns of a local client that gets no claim (G8).
func (k *Keeper) identify(c net.Conn) (Guest, bool) {
	g, identified := k.cfg.Host.Behind(c)
	k.mu.Lock()
	defer k.mu.Unlock()
	if g.hidden && time.Since(k.warned) >= hiddenInterval {
		k.warned = time.Now()
		k.cfg.Logger.Warn("cannot see the process of a local client: if it is a guest, it has no claim, and can still write after it was replaced",
			"address", addressOf(c), "next", "run this server as root or as the guest's user, and in the guest's PID namespace")
	}
	return g, identified
}

// Lives implements Host.
func (Processes) Lives(p Process) bool {
	now, _, err := findProcess(p.PID)
	if err != nil { // out of descriptors, perhaps
		return p.Boot == bootID() && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ESRCH)
	}
	return now == p
}

// Self implements Host.
func (Processes) Self() Process {
	p, _, _ := findProcess(numberInProc()) // without /proc there are no guests either
	return p
}

// OfLibvirt implements Host.
func (Processes) OfLibvirt(p Process) bool { return platform.Machine("").LibvirtGuest(p.PID) != "" }

// numberInProc is this process's number in /proc, or 0. It differs from its own number if /proc
// belongs to an outer PID namespace. The numbers of a socket's peers then name other processes.
func numberInProc() int {
	link, _ := os.Readlink("/proc/self")
	pid, _ := strconv.Atoi(link)
	return pid
}

// Kernel is the Host whose only guest is a device of the kernel. That counts as process 0, and
// lives until [Keeper.Forget].
type Kernel struct {
	Processes
	Device string // its name; "": not known yet
}

// Behind implements Host.
func (k Kernel) Behind(net.Conn) (Guest, bool) {
	return Guest{Process: Process{Boot: bootID()}, Label: onThisHost(cmp.Or(k.Device, "a kernel device"))}, true
}

// Lives implements Host.
func (k Kernel) Lives(p Process) bool {
	return p == Process{Boot: bootID()} || k.Processes.Lives(p)
}

var bootID = sync.OnceValue(func() string {
	b, _ := os.ReadFile("/proc/sys/kernel/random/boot_id") // without it, number and start must do
	return string(bytes.TrimSpace(b))
})

func onThisHost(what string) string {
	host, _ := os.Hostname()
	return what + " on " + host
}

// findProcess returns a running process and its name. Errors wrap fs.ErrNotExist if there is none.
func findProcess(pid int) (Process, string, error) {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return Process{}, "", err
	}
	name, start, err := parseStat(string(b))
	return Process{bootID(), pid, start}, name, err
}

// exiting is PF_EXITING among a task's flags. It is set before the task's sockets are closed.
const exiting = 0x4

// parseStat reads /proc/PID/stat, as proc_pid_stat(5) describes it. The name may hold any byte.
//
//	pid (name) state ppid pgrp session tty tpgid flags ... 22nd: starttime ...
func parseStat(text string) (name string, start uint64, err error) {
	open, end := strings.IndexByte(text, '('), strings.LastIndexByte(text, ')')
	fields := strings.Fields(text[end+1:])
	if open < 0 || end < open || len(fields) < 20 {
		return "", 0, fmt.Errorf("a process has the status %q", text)
	}
	if flags, _ := strconv.ParseUint(fields[6], 10, 64); flags&exiting != 0 {
		return "", 0, fmt.Errorf("the process is ending: %w", fs.ErrNotExist)
	}
	start, err = strconv.ParseUint(fields[19], 10, 64)
	return printable(text[open+1 : end]), start, err
}

func printable(name string) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return '?'
		}
		return r
	}, name)
}

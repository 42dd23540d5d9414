package main

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/tests/site/machine"
	"github.com/sheepdog-go/sheepdog/tests/site/model"
)

const (
	nodeSocket = "/run/sheepdog/nbd.sock"
	firstMiB   = 6    // a new VDI, which so has a boundary between objects
	sideBlocks = 4    // that guests use of their idle and read-only disks
	cdVDI      = "cd" // the read-only disk of all guests

	nbdDisk = `<disk type='network' device='disk'><driver name='qemu' type='raw' cache='none' discard='unmap'/>
<source protocol='nbd' name='{vdi}'><host transport='unix' socket='{socket}'/><reconnect delay='300'/></source>`
	vhostDisk = `<disk type='vhostuser' device='disk'><driver name='qemu' type='raw'/>
<source type='unix' path='{socket}'><reconnect enabled='yes' timeout='1'/></source>`
	domain = `<domain type='qemu'><name>{name}</name><uuid>00000000-0000-4000-8000-{number}</uuid>
<memory unit='MiB'>8</memory><memoryBacking><source type='memfd'/><access mode='shared'/></memoryBacking>
<os><type arch='x86_64' machine='pc'>hvm</type><loader type='rom'>` + firmware + `</loader></os>
<features><acpi/><tcg><tb-cache unit='MiB'>1</tb-cache></tcg></features>
<devices><controller type='usb' model='none'/><memballoon model='none'/>
<serial type='unix'><source mode='connect' path='/srv/common/{name}.line'/></serial>
{busy}<target dev='vda' bus='virtio'/></disk>
{idle}<target dev='vdb' bus='virtio'/></disk>
{cd}<target dev='vdc' bus='virtio'/><readonly/></disk></devices></domain>`
)

var cdImage = slices.Repeat(model.Image{0xcd}, sideBlocks)

// way is how a guest reaches its VDI. A container has no kernel devices, NVMe/TCP or iSCSI.
type way struct {
	name   string
	disk   string // for libvirt
	tab    string // the options in nbdtab, if it needs a line there
	prefix string // of the VDI's name
	key    string // the option for commands that read the VDI
	atNode bool   // it has no sheep-nbd
}

var ways = []way{
	{name: "nbd", disk: nbdDisk, tab: "-t -k {socket}"},
	{name: "default", disk: nbdDisk},
	{name: "vhost", disk: vhostDisk, tab: "--vhost-user {socket}"},
	{name: "node", disk: nbdDisk, atNode: true},
	{name: "tenant", disk: nbdDisk, tab: "-a " + allNodes + " --token-file /etc/sheepdog/acme.token -t -k {socket}", prefix: "acme."},
	{name: "encrypted", disk: nbdDisk, tab: "--key-file " + keyFile + " -t -k {socket}", key: " --key-file " + keyFile},
	{name: "direct", disk: nbdDisk, tab: "--direct -t -k {socket}"},
}

// guest is a libvirt domain with a busy VDI, an idle one, and the site's read-only one. It is
// defined on every server, and has autostart on one.
type guest struct {
	way
	habits
	site      *site
	number    int
	name, vdi string
	mirrored  bool
	port      *machine.Port
	pings     chan chan struct{} // its present life answers each when it is between two requests
	rushes    chan time.Time     // it works without a pause until each
	home      atomic.Pointer[host]
	mib       atomic.Int64 // the least size that it may find at a boot

	// Only steps use these, one at a time.
	ghost     *host // where its replaced QEMU still runs
	snapshots []snapshot

	mu         sync.Mutex
	disk, idle model.Disk
	life       *life // the newest
}

func (g *guest) String() string  { return g.name }
func (g *guest) idleVDI() string { return g.vdi + "-idle" }
func (g *guest) units() string   { return "sheep-nbd@" + g.vdi + " sheep-nbd@" + g.idleVDI() }

func (w way) expand(text, vdi string) string {
	socket := "/run/sheep-nbd/" + vdi + ".sock"
	if w.atNode {
		socket = nodeSocket
	}
	return strings.NewReplacer("{vdi}", vdi, "{socket}", socket).Replace(text)
}

func (g *guest) definition() string {
	cd := way{atNode: g.atNode}
	return strings.NewReplacer("{name}", g.name, "{number}", fmt.Sprintf("%012d", g.number),
		"{busy}", g.expand(g.way.disk, g.vdi), "{idle}", g.expand(g.way.disk, g.idleVDI()),
		"{cd}", cd.expand(nbdDisk, cdVDI)).Replace(domain)
}

func (s *site) createGuests() {
	s.need(os.WriteFile(s.path("share", "cd.raw"), cdImage.Bytes(), 0o644))
	s.nodes[0].must("sheep vdi import /srv/share/cd.raw %s", cdVDI)
	r := s.plan.rand("guests")
	for n := range s.options.guests {
		g := &guest{way: ways[n%len(ways)], habits: drawHabits(r), site: s, number: n, mirrored: r.IntN(4) == 0 || n == 0,
			pings: make(chan chan struct{}), rushes: make(chan time.Time)}
		g.name = fmt.Sprint(g.way.name, n)
		g.vdi = g.prefix + g.name
		g.mib.Store(firstMiB)
		g.home.Store(pick(r, s.servers))
		var err error
		g.port, err = machine.Listen(s.path("common", g.name+".line"), g.live)
		s.need(err)
		s.guests = append(s.guests, g)
		s.need(os.WriteFile(s.path("share", g.name+".xml"), []byte(g.definition()), 0o644))
		g.createVDI(r)
	}
	each(s.servers, func(h *host) {
		h.defineGuests()
		for _, g := range s.guestsOf(h) {
			s.need(g.runAt(h))
		}
	})
}

func (g *guest) createVDI(r *rand.Rand) {
	var options string
	if g.key != "" {
		options = " --encrypt" + g.key
	}
	script := fmt.Sprintf("sheep vdi create %s %dM%s; sheep vdi create %s 1M%[3]s", g.vdi, firstMiB, options, g.idleVDI())
	if r.IntN(3) == 0 {
		script += fmt.Sprintf("; sheep vdi set %s snapshots='3 minutely, 2 hourly'", g.vdi)
	}
	if g.mirrored {
		script += fmt.Sprintf("; sheep vdi set %s mirror=shop", g.vdi)
	}
	g.site.nodes[0].must("%s", script)
}

func (h *host) defineGuests() {
	var tab []string
	add := func(w way, vdi string) {
		if w.tab != "" {
			tab = append(tab, w.expand("{vdi} {vdi} "+w.tab+" --socket-mode 0660 --socket-owner :kvm", vdi))
		}
	}
	for _, g := range h.site.guests {
		add(g.way, g.vdi)
		add(g.way, g.idleVDI())
	}
	h.write("/etc/sheepdog/nbdtab", tab...)
	h.must(`printf 'define %%s\n' /srv/share/*.xml | virsh -q`)
}

func (s *site) guestsOf(h *host) []*guest {
	return slices.DeleteFunc(slices.Clone(s.guests), func(g *guest) bool { return g.home.Load() != h })
}

// departure is the command after which a host is no longer the guest's home.
func (g *guest) departure() string { return "virsh -q autostart --disable " + g.name }

// runAt starts the guest unless it runs there, and makes the host its home.
func (g *guest) runAt(h *host) error {
	g.home.Store(h)
	_, err := h.try("virsh domstate %s | grep running || virsh -q start %[1]s; virsh -q autostart %[1]s", g)
	return err
}

// shutDown returns when the guest is off, and would stay so at a boot.
func (g *guest) shutDown() error {
	_, err := g.home.Load().try("until virsh domstate %s | grep 'shut off'; do virsh -q shutdown %[1]s || :; sleep 2; done; %s", g, g.departure())
	return err
}

// migrate makes one attempt. Afterwards, settle finds out where the guest is.
func (g *guest) migrate(to *host, options string) error {
	_, err := g.home.Load().try("virsh -q migrate --live%s %s qemu+tcp://%s/system", options, g, to)
	return err
}

// settle is what an operator does after a command whose outcome is in doubt. A guest that runs
// stays where it is, and one that is off is started at the given host.
func (g *guest) settle(otherwise *host) error {
	hosts, at := without(g.site.servers, g.ghost), otherwise
	for _, h := range hosts {
		state, err := h.look("virsh domstate --reason %s", g)
		switch {
		case err != nil:
			return err
		case strings.HasPrefix(state, "running"):
			at = h
		case !strings.HasPrefix(state, "shut off"):
			return fmt.Errorf("%s is %s on %s", g, strings.TrimSpace(state), h)
		}
	}
	for _, h := range without(hosts, at) {
		if h == g.home.Load() || h == otherwise {
			if _, err := h.try("%s", g.departure()); err != nil {
				return err
			}
		}
	}
	return g.runAt(at)
}

// endGhost ends the QEMU that was replaced, if there is one.
func (g *guest) endGhost() {
	if g.ghost != nil {
		g.ghost.must("virsh domstate %s | grep 'shut off' || virsh -q destroy %[1]s; %s", g, g.departure())
		g.ghost = nil
	}
}

// answers waits until the guest runs and its last request is done. libvirt starts guests in turn,
// so the limit counts from the site's last boot.
func (g *guest) answers(limit time.Duration) bool {
	answered, pings, begun := make(chan struct{}), g.pings, time.Now()
	for time.Since(begun) < limit || time.Since(time.Unix(g.site.lastBoot.Load(), 0)) < limit {
		select {
		case pings <- answered:
			pings = nil
		case <-answered:
			return true
		case <-time.After(time.Second):
			g.site.endIfOver()
		}
	}
	return false
}

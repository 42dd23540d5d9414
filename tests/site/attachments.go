package main

import (
	"fmt"
	"io"
	"net"
	"sync"
	"time"
)

// Steps that begin and end attachments in other ways than a start and a stop.

// failMigration has the source miss the target's QEMU, or migrates only the definition. A start on
// the target must then be refused as before.
func failMigration(d *day) {
	g := d.guest
	g.endGhost()
	if d.rand.IntN(3) == 0 {
		d.host.must("virsh -q migrate --offline --persistent %s qemu+tcp://%s/system", g, d.other)
	} else if g.migrate(d.other, " --listen-address 127.0.0.1") == nil {
		d.fatalf("%s has migrated to a QEMU that it cannot reach", g)
	}
	d.startTwice()
}

// saveAndRestore may let the guest run elsewhere in between. Its memory must then be refused.
func saveAndRestore(d *day) {
	g := d.guest
	g.endGhost()
	d.excuse(g.name)
	// A silent line keeps the machine from ending while it has no QEMU.
	line, err := net.Dial("unix", d.path("common", g.name+".line"))
	d.need(err)
	defer line.Close()
	go io.Copy(io.Discard, line)
	d.host.must("virsh -q managedsave %s", g)
	if d.rand.IntN(2) == 0 {
		g.probeAt(d.other)
	} else {
		line.Close()
		d.need(g.settle(d.other))
		if !g.answers(time.Minute) {
			d.fatalf("%s does not boot on %s", g, d.other)
		}
		g.rush(rushTime)
		d.need(g.shutDown())
		if _, err := d.host.try("virsh -q start %s", g); err == nil {
			d.fatalf("%s was resumed on a disk that has changed", g)
		}
		d.host.must("virsh -q managedsave-remove %s", g)
	}
	d.need(g.settle(d.host))
}

// hotPlug gives a running guest a new VDI, twice under one name. It uses SCSI, since the firmware
// would not release a PCI device.
func hotPlug(d *day) {
	g, name := d.guest, fmt.Sprint("spare", d.number)
	d.host.must(`virsh dumpxml %s | grep virtio-scsi ||
		echo "<controller type='scsi' model='virtio-scsi'/>" | virsh -q attach-device %[1]s /dev/stdin`, g)
	for range 2 {
		d.host.must(`sheep vdi create %s 4M; systemctl start sheep-nbd@%[1]s
			sheep vdi xml %[1]s | sed 's/vda/sda/; s/virtio/scsi/' | virsh -q attach-device %s /dev/stdin
			systemctl restart sheep-nbd@%[1]s
			virsh qemu-monitor-command %[2]s --hmp 'qemu-io -d scsi0-0-0-0 "write -P 65 0 4k"'
			[ "$(sheep vdi read %[1]s 0 1)" = A ]
			virsh -q detach-disk %[2]s sda; systemctl stop sheep-nbd@%[1]s
			sheep vdi delete %[1]s --with-snapshots -f`, name, g)
	}
}

// probe looks at the VDIs of running guests from another host: while their servers are down, and
// then all through the trouble.
func probe(d *day) {
	guests := d.someGuests(3)
	for _, g := range guests {
		if !g.atNode {
			d.excuse(g.name)
			d.host.must("systemctl stop %s", g.units())
			g.probeAt(d.other)
			d.host.must("systemctl start %s", g.units())
		}
	}
	for d.begin(); ; d.sleep(time.Second) {
		pick(d.rand, guests).probeAt(d.other)
		select {
		case <-d.passed:
			return
		default:
		}
	}
}

// probeAtAnyMoment looks at a VDI every few seconds, whatever else happens, until its result is
// called. Half of the time that is the VDI of the day's guest.
func (d *day) probeAtAnyMoment() (stop func()) {
	over := make(chan struct{})
	var prober sync.WaitGroup
	prober.Go(func() {
		for r := d.plan.rand("probes", d.number); ; {
			select {
			case <-over:
				return
			case <-time.After(between(r, 0, 8*time.Second)):
			}
			g, h := pick(r, []*guest{d.guest, pick(r, d.guests)}), pick(r, d.servers)
			d.probing.Lock()
			g.probeAt(h)
			d.probing.Unlock()
		}
	})
	return func() {
		close(over)
		prober.Wait()
	}
}

// probeAt may be refused.
func (g *guest) probeAt(h *host) {
	_, err := h.look("timeout 20 qemu-img info 'nbd+unix:///%s?socket=%s'", g.vdi, nodeSocket)
	g.site.log.note("%s: qemu-img info of %s has %s", h, g.vdi, map[bool]string{true: "succeeded", false: "failed"}[err == nil])
}

package main

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/tests/site/model"
)

// step is a task of the operator, done with the commands of the manual. When it returns, every
// guest is meant to run.
type step struct {
	name   string
	weight int
	bears  kind // the troubles that may come during it
	run    func(*day)
}

// A step that takes a node away bears no bad sector, since that could be in the last copy. One that
// switches hosts itself bears no power cut.
var steps = []*step{
	{"stop-and-start", 2, anyKind, stopAndStart},
	{"migrate", 3, anyKind, migrate},
	{"fail-migration", 1, 0, failMigration},
	{"save-and-restore", 1, 0, saveAndRestore},
	{"hot-plug", 1, 0, hotPlug},
	{"probe", 1, crash | network, probe},
	{"resize", 1, anyKind, resize},
	{"roll-back", 2, anyKind, rollBack},
	{"make-mistakes", 1, 0, makeMistakes},
	{"restore-now", 2, anyKind, restoreNow},
	{"restart-servers", 2, anyKind, restartServers},
	{"start-elsewhere", 2, crash | network, startElsewhere},
	{"reboot", 1, crash | network | space, reboot},
	{"maintenance", 1, 0, maintain},
	{"power-off", 1, 0, powerOff},
	{"replace-drive", 1, anyKind &^ corruption, replaceDrive},
	{"replace-host", 1, anyKind &^ corruption, replaceHost},
}

// upgrade is the first day of a site that begins with the earlier release.
var upgrade = &step{name: "upgrade", bears: crash, run: upgradeAll}

// Steps with guests.

func stopAndStart(d *day) {
	g := d.guest
	g.endGhost()
	d.begin()
	d.insist(g.shutDown)
	d.insist(func() error { return g.settle(d.other) })
}

func migrate(d *day) {
	moved := d.someGuests(3)
	d.begin()
	for _, g := range moved {
		d.move(g, pick(d.rand, []string{"", " --bandwidth 1"}))
	}
}

// someGuests returns the day's guest and others of its host, and ends their replaced QEMUs.
func (d *day) someGuests(most int) []*guest {
	list := slices.DeleteFunc(d.guestsOf(d.host), func(g *guest) bool { return g == d.guest })
	d.rand.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	list = append([]*guest{d.guest}, list[:min(len(list), most-1)]...)
	for _, g := range list {
		g.endGhost()
	}
	return list
}

// move migrates a guest to the day's other server. Only a trouble may make that fail.
func (d *day) move(g *guest, options string) {
	d.handle(g)
	if err := g.migrate(d.other, options); err != nil && d.trouble == nil {
		d.failf("%v", err)
	}
	d.insist(func() error { return g.settle(d.other) })
}

func resize(d *day) {
	const largestMiB = 12
	g := d.guest
	mib := min(g.mib.Load()+1+d.rand.Int64N(2), largestMiB)
	d.begin()
	if g.way.disk == vhostDisk {
		d.repeat(d.other, "sheep vdi resize %s %dM", g.vdi, mib)
	} else {
		d.repeat(d.host, "sheep vdi resize %s %dM --reconnect%s; virsh -q blockresize %s vda %[2]dM", g.vdi, mib, g.key, g)
	}
	g.mib.Store(mib)
}

type snapshot struct {
	tag   string
	image model.Image
}

// takeSnapshot keeps the last two of the day's guest.
func (d *day) takeSnapshot() {
	g, tag, from := d.guest, fmt.Sprint("day", d.number), time.Now()
	d.host.must("sheep vdi snapshot %s -s %s", g.vdi, tag)
	to := time.Now()
	data, err := d.other.look("sheep vdi read %s -s %s%s", g.vdi, tag, g.key)
	if err != nil {
		d.fatalf("the snapshot %s of %s cannot be read: %v", tag, g, err)
	}
	image := model.Decode([]byte(data))
	g.judgeCopy("the snapshot "+tag, from, to, image)
	if g.snapshots = append(g.snapshots, snapshot{tag, image}); len(g.snapshots) > 2 {
		d.host.must("sheep vdi delete %s -s %s -f", g.vdi, g.snapshots[0].tag)
		g.snapshots = g.snapshots[1:]
	}
}

func rollBack(d *day) {
	g := d.guest
	g.endGhost()
	d.takeSnapshot()
	d.sleep(3 * time.Second)
	d.need(g.shutDown())
	to := pick(d.rand, g.snapshots)
	done := g.replaceDisk(to.image)
	d.begin()
	d.sleep(d.delay) // the command is short
	d.repeat(d.other, "sheep vdi rollback %s -s %s -f", g.vdi, to.tag)
	done()
	d.insist(func() error { return g.settle(d.host) })
}

// replaceDisk tells the model of a guest that is off that its disk is getting other contents.
func (g *guest) replaceDisk(image model.Image) (done func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mib.Store(int64(len(image) / blocksPerMiB))
	replaced := g.disk.Replace(time.Now(), image)
	return func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		replaced()
		g.disk.Flushed(time.Now())
	}
}

// makeMistakes tries what would destroy running guests. Each attempt must be refused.
func makeMistakes(d *day) {
	for _, g := range d.guests {
		d.host.must("sheep vdi snapshot %s -s mistake", g.vdi)
		if _, err := d.host.try("sheep vdi rollback %s -s mistake -f", g.vdi); err == nil {
			d.failf("the VDI of %s was rolled back while that guest runs", g)
		}
		d.host.must("sheep vdi delete %s -s mistake --purge -f", g.vdi)
	}
	d.startTwice()
}

// startTwice tries to start the day's guest on the other server while it runs.
func (d *day) startTwice() {
	if g := d.guest; g.ghost == nil && g.way.disk != vhostDisk { // there the start would wait
		if _, err := d.other.try("virsh -q start %s", g); err == nil {
			d.failf("%s was started on a second host while it runs", g)
			d.other.must("virsh -q destroy %s", g)
		}
		d.other.must("%s", g.departure())
	}
}

// restoreNow gives a guest one of its backups, and starts it while the data is being copied. The
// operator may first begin with another backup by mistake. Then the right command must be refused,
// or bring the right data.
func restoreNow(d *day) {
	g := d.guest
	all, mistaken := d.rand.IntN(2) == 0, d.rand.IntN(3) != 0
	g.endGhost()
	for range 2 - min(2, len(d.backupsOf(g))) {
		d.sleep(5 * time.Second)
		d.nodes[0].must("systemctl start sheep-backup")
	}
	d.probing.Lock() // an open VDI cannot be deleted
	allowProbes := sync.OnceFunc(d.probing.Unlock)
	defer allowProbes()
	d.need(g.shutDown())
	discard := fmt.Sprintf("sheep vdi delete %s --with-snapshots -f", g.vdi)
	d.host.must("%s", discard)
	g.snapshots = nil
	// Later runs expire no backup of a deleted VDI.
	d.nodes[0].must("while [ $(systemctl show --value -p SubState sheep-backup) = start ]; do sleep 1; done")
	backups := d.backupsOf(g)
	if len(backups) == 0 {
		d.fatalf("%s has no backup after a good run", g)
	}
	d.rand.Shuffle(len(backups), func(i, j int) { backups[i], backups[j] = backups[j], backups[i] })
	right, wrong := backups[0], backups[len(backups)-1]
	restore := func(b backup, bandwidth string) string {
		what := b.Folder + " " + g.vdi
		if all {
			what = "--all " + g.vdi
		}
		return fmt.Sprintf("sheep backup restore %s %s --at %s --now --bandwidth %s", archive, what, b.Backup, bandwidth)
	}
	g.replaceDisk(right.image)()
	if mistaken && !wrong.is(right) {
		g.replaceDisk(wrong.image) // a backup or a mirror may copy it meanwhile
		_, interrupted := d.other.try("timeout -s INT 3 %s", restore(wrong, "16K"))
		d.need(unless(exitTimeout, interrupted))
		// This one runs to its end, because an interruption could hide its refusal.
		_, refused := d.other.try("%s", restore(right, "200K"))
		if interrupted == nil || refused != nil {
			d.other.must("%s", discard)
		}
		g.replaceDisk(right.image)()
	}
	allowProbes()
	d.handle(g)
	d.begin()
	together(func() {
		d.insist(func() error {
			_, err := d.other.try("%s", restore(right, "200K"))
			return unless(exitExists, err)
		})
	}, func() {
		d.insist(func() error {
			if _, err := d.host.look("sheep vdi read %s 0 0%s", g.vdi, g.key); err != nil {
				return err
			}
			return g.settle(d.host)
		})
	})
}

// Exit codes of docs/reference/scripts.md, and of timeout.
const exitExists, exitNotFound, exitTimeout = 3, 5, 124

func restartServers(d *day) {
	d.begin()
	for _, h := range d.servers {
		d.repeat(h, "systemctl try-restart 'sheep-nbd@*'")
	}
}

// startElsewhere follows "When a host fails" in libvirt.md for a host that only hangs. Its old
// QEMUs stay until a later step needs their guests, and keep trying to write.
func startElsewhere(d *day) {
	replaced := d.someGuests(4)
	d.loseHost(d.host)
	d.log.note("%s hangs", d.host)
	d.host.hang(true)
	defer d.host.hang(false)
	d.begin()
	d.sleep(4 * time.Second)
	for _, g := range replaced {
		g.condemn()
		g.ghost = d.host
		d.insist(func() error { return g.runAt(d.other) })
	}
	d.log.note("%s wakes up", d.host)
	d.host.hang(false)
	for _, g := range replaced {
		d.repeat(d.host, "virsh -q autostart --disable %s", g)
	}
	// The successors are restarted, which gives the old QEMUs a chance to take the disks back.
	for _, g := range replaced[:d.rand.IntN(len(replaced)+1)] {
		d.insist(g.shutDown)
		d.sleep(4 * time.Second)
		d.insist(func() error { return g.settle(d.other) })
	}
}

// Steps with hosts.

// reboot leaves the guests to libvirt, as after an automatic update.
func reboot(d *day) {
	h := pick(d.rand, d.nodes)
	before := h.systemd()
	d.loseNode(h)
	h.must("systemctl --no-block reboot")
	d.begin()
	d.insist(func() error {
		return d.within(time.Minute, func() error {
			if now := h.systemd(); now == before || now == 0 {
				return fmt.Errorf("%s has not rebooted", h)
			}
			return nil
		})
	})
	h.awaitLogin()
}

// maintain follows maintenance.md, and keeps the node down for longer than any alarm takes.
func maintain(d *day) {
	h := pick(d.rand, d.nodes)
	d.loseNode(h)
	h.must("sheep node maintenance self on --wait 2m; systemctl stop sheep")
	d.sleep(alertAfter + 30*time.Second)
	h.must("systemctl start sheep")
	d.begin()
	d.repeat(h, "sheep node maintenance self off")
}

// powerOff switches all hosts off at once, as a UPS does. Guests keep their disks until they have
// shut down.
func powerOff(d *day) {
	each(d.nodes, func(h *host) { h.must("systemctl --no-block poweroff") })
	each(d.nodes, (*host).awaitOff)
	d.excuse(wholeCluster)
	d.bootInAnyOrder(d.rand, d.nodes)
}

func (h *host) awaitOff() {
	if err := h.site.within(3*time.Minute, func() error {
		if h.on() {
			return fmt.Errorf("%s does not go off", h)
		}
		return nil
	}); err != nil {
		h.site.failf("%v", err)
		cutPower(h)
	}
	h.awaitUnmount()
}

// replaceDrive follows "Replace the only drive" in nodes-and-drives.md.
func replaceDrive(d *day) {
	h, number := d.host, d.nodeNumber(d.host)
	for _, g := range d.guests {
		g.endGhost()
	}
	evacuated := d.guestsOf(h)
	for _, g := range evacuated {
		if err := g.migrate(d.other, ""); err != nil {
			d.fatalf("%v", err)
		}
		d.need(g.settle(d.other))
	}
	d.loseNode(h)
	h.must(`systemctl disable --now sheep; umount /var/lib/sheepdog; sed -i '\|\s/var/lib/sheepdog\s|d' /etc/fstab; systemctl --no-block poweroff`)
	h.awaitOff()
	h.newDrive()
	h.boot()
	d.rejoin(h, number)
	d.other = h
	for _, g := range evacuated[:len(evacuated)/2] {
		d.move(g, "")
	}
}

// replaceHost follows "Replace a dead machine".
func replaceHost(d *day) {
	h := pick(d.rand, d.nodes)
	number, orphans := d.nodeNumber(h), d.guestsOf(h)
	for _, g := range d.guests {
		g.endGhost()
	}
	d.loseHost(h)
	cutPower(h)
	h.newSystem()
	h.newDrive()
	h.boot()
	h.installPackage(newPackage)
	h.configure()
	if !h.isWitness() {
		h.defineGuests()
	}
	d.rejoin(h, number)
	for _, g := range orphans {
		d.insist(func() error { return g.settle(h) })
	}
}

// rejoin removes the node that a host had, and sets up a new one there. Troubles may begin.
func (d *day) rejoin(h *host, number int) {
	member := without(d.servers, h)[0]
	d.begin()
	d.insist(func() error {
		_, err := member.try("sheep node rm %d -f", number)
		return unless(exitNotFound, err)
	})
	d.repeat(h, "%s", h.joinScript(member))
	d.repeat(member, "sheep cluster rotate-ca -f") // the old drive has the authority's key
}

func (d *day) nodeNumber(h *host) int {
	for _, n := range d.nodeList(h) {
		if n.Name == h.name {
			return n.ID
		}
	}
	d.fatalf("the cluster has no node %s", h)
	return 0
}

// upgradeAll follows upgrades.md.
func upgradeAll(d *day) {
	d.excuse(wholeCluster) // the earlier release is not on trial
	// The standby is upgraded last, and would read the new release's backups with the earlier one.
	d.copies.mu.Lock()
	defer d.copies.mu.Unlock()
	d.begin()
	for _, h := range d.hosts {
		d.repeat(h, "sheep cluster wait --healthy")
		said := h.must("apt-get -y install %s", newPackage)
		if strings.Contains(said, "not restarted") {
			d.repeat(h, "/usr/libexec/sheepdog/restart-node")
		}
	}
	restartServers(d)
	d.repeat(d.host, "sheep cluster upgrade")
	d.repeat(d.standby, "sheep cluster upgrade")
}

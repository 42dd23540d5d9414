package main

import (
	"crypto/rand"
	"fmt"
	"regexp"
	"time"
)

const (
	allNodes = "10.0.0.1,10.0.0.2,10.0.0.3"
	archive  = "/srv/common/backups"
	keyFile  = "/etc/sheepdog/disk.key"
)

// secrets are what the operator keeps in order to set a host up again.
type secrets struct{ key, tenant, watcher string }

// install follows docs/start/install.md and witness.md, and the pages of the services.
func (s *site) install() {
	pkg := newPackage
	if s.plan.upgrades {
		pkg = oldPackage
	}
	s.secrets.key = rand.Text() + rand.Text()
	each(s.hosts, func(h *host) { h.installPackage(pkg) })
	first := s.nodes[0]
	together(func() { s.standby.createCluster(1) }, func() {
		first.createCluster(len(s.servers))
		each(s.nodes[1:], func(h *host) { h.must("%s", h.joinScript(first)) })
	})
	first.must("sheep cluster wait --healthy --timeout 3m")
	first.must("sheep tenant create acme --size 1G --vdis 100")
	first.must("sheep vdi create bulk 64M; sheep vdi set bulk backup=false")
	s.secrets.tenant = first.must("sheep access create acme-host --tenant acme")
	s.secrets.watcher = first.must("sheep access create watcher --role reader")
	s.standby.write("/etc/sheepdog/peer.token", first.must("sheep access create other-site"))
	first.must("sheep access grant other-site mirror '*'")
	s.standby.write("/etc/sheepdog/mirror.env", "MIRROR_FROM=sheep://"+allNodes, "SHEEP_PEER_TOKEN_FILE=/etc/sheepdog/peer.token")
	s.standby.must("systemctl enable --now sheep-mirror")
	each(s.hosts, (*host).configure)
}

func (h *host) installPackage(file string) {
	h.must("apt-get -y install %s", file)
	h.must("sed -i 's|^SHEEP_OPTIONS=.*|& --nbd-socket %s --nbd-socket-mode 0660 --nbd-socket-owner :kvm|' /etc/sheepdog/sheep.conf", nodeSocket)
}

func (h *host) isWitness() bool { return h.site.plan.witness && h == h.site.nodes[2] }

func (h *host) createCluster(copies int) {
	if h.site.pgs != 0 {
		h.must("%s\nsheep cluster format --copies %d --pgs %d", h.byHand(), copies, h.site.pgs)
		return
	}
	h.must("sheep setup -f --drive /dev/sdb --copies %d", copies)
}

// joinScript has a new token from a member.
func (h *host) joinScript(member *host) string {
	var token string
	h.site.need(h.site.within(3*time.Minute, func() error {
		said, err := member.try("sheep cluster token create")
		if found := regexp.MustCompile(`(?:cluster join|--join) (\S{20,})`).FindStringSubmatch(said); found != nil {
			token = found[1]
			return nil
		}
		return fmt.Errorf("no token in %q: %v", said, err)
	}))
	if h.isWitness() {
		return "sheep setup -f --witness --join " + token
	}
	return "sheep setup -f --drive /dev/sdb --join " + token
}

// byHand starts a server's node without `sheep setup`.
func (h *host) byHand() string {
	return `blkid /dev/sdb || mkfs.ext4 -q /dev/sdb
mkdir -p /var/lib/sheepdog
grep -q sheepdog /etc/fstab || echo "UUID=$(blkid -s UUID -o value /dev/sdb) /var/lib/sheepdog ext4 defaults,nofail 0 2" >>/etc/fstab
systemctl daemon-reload
findmnt /var/lib/sheepdog || mount /var/lib/sheepdog
sed -i 's/--listen 127.0.0.1/--listen ` + h.address() + `/' /etc/sheepdog/sheep.conf
systemctl enable --now sheep`
}

// configure gives a host what it needs besides its node. The first has the backup timer, which is
// faster than in the manual, and the second the watcher.
func (h *host) configure() {
	s := h.site
	h.write(keyFile, s.secrets.key)
	h.write("/etc/sheepdog/acme.token", s.secrets.tenant)
	h.write("/etc/default/libvirt-guests", "ON_SHUTDOWN=shutdown", "PARALLEL_SHUTDOWN=100", "SHUTDOWN_TIMEOUT=100")
	switch h.number {
	case 1:
		h.write("/etc/sheepdog/backup.env", "BACKUP_TO="+archive)
		h.write("/etc/systemd/system/sheep-backup.timer.d/override.conf", "[Timer]", "OnCalendar=", "OnCalendar=*:0/3", "RandomizedDelaySec=1min")
		h.write("/etc/systemd/system/sheep-backup.service.d/override.conf", "[Service]", "RestartSec=1min")
		h.must("systemctl daemon-reload; systemctl enable --now sheep-backup.timer")
	case 2:
		h.write("/etc/sheepdog/watch.env", "WATCH_EXEC=logger -t sheepdog", "SHEEP_ADDRESS="+allNodes, "SHEEP_TOKEN="+s.secrets.watcher)
		h.must("systemctl enable --now sheep-watch")
	}
}

package robot

import (
	"crypto/tls"
	"crypto/x509"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// These faults pause no guest yet. Each follows its remedy at once, and expects the finding to end.

// mend waits for a finding, does what its remedy says, and waits for its end.
func (r *robot) mend(code health.Code, remedy func()) {
	at := r.contact()
	f := r.awaitFinding(at, code)
	r.notef("REMEDY for %s: %.60s", code, f.Remedies[0].Text)
	remedy()
	r.expect(lag, string(code)+" ends", func() bool { return !slices.Contains(codesOf(r.look(at).Findings), code) })
}

// damageMetadata flips a bit of a node's identity file, on a drive that refuses the repair.
func (r *robot) damageMetadata() bool {
	if !r.isWell() {
		return false
	}
	m := pick(r, r.those((*machine).serves))
	file := m.Dirs()[0] + "/epoch/node.json"
	r.notef("FAULT: %s of %v is damaged, and cannot be written", file, m)
	r.must(m.FS().Flip(file, 8*20), "flip a bit")
	m.Disturb(func(op, name string) error {
		if op == "write" && strings.Contains(name, "node.json") {
			return syscall.EIO
		}
		return nil
	})
	m.Node().ScrubMetadata() // it runs once an hour
	r.mend(health.MetadataDamaged, func() {
		m.Disturb(nil)
		r.must(m.Node().ScrubMetadata(), "the next scrub")
	})
	r.awaitFinding(m, health.MetadataRepaired)
	return true
}

// ageCertificate restarts a node with a certificate for its page that ends in an hour.
func (r *robot) ageCertificate() bool {
	if !r.isWell() {
		return false
	}
	m := pick(r, r.those((*machine).serves))
	var cert atomic.Pointer[tls.Certificate]
	install := func(life time.Duration) {
		cert.Store(&tls.Certificate{Leaf: &x509.Certificate{NotAfter: time.Now().Add(life)}}) // no browser asks for the rest
	}
	r.notef("FAULT: the certificate of %v ends in an hour", m)
	install(time.Hour)
	m.Setup = func(o *daemon.Options) {
		m.setup(o)
		o.Node.APICertificate = cert.Load
	}
	m.Stop()
	r.start(m)
	r.expect(time.Minute, "the node is back", func() bool { return m.serves() && r.w.WholeNow() })
	r.mend(health.CredentialsExpire, func() { install(365 * 24 * time.Hour) })
	return true
}

// failBackup reports a run that has failed.
func (r *robot) failBackup() bool {
	if !r.isWell() {
		return false
	}
	r.notef("FAULT: a backup run fails")
	backUp := func(why string) {
		r.w.Propose(&state.Command{BackupEnded: &state.BackupEnded{Target: "/backups", Saved: true, Why: why}})
	}
	backUp("no space is left")
	r.mend(health.BackupFailed, func() { backUp("") })
	return true
}

// crashOften kills a node three times. It serves again after each.
func (r *robot) crashOften() bool {
	if !r.isWell() {
		return false
	}
	m := pick(r, r.those((*machine).serves))
	r.notef("FAULT: %v crashes three times", m)
	for range 3 {
		time.Sleep(3 * time.Second) // its event log is written once a second
		r.kill(world.Kill, m)
		r.start(m)
		r.expect(time.Minute, "the node is back", func() bool { return m.serves() && r.w.WholeNow() })
	}
	r.awaitFinding(r.contact(), health.NodeCrashing)
	return true
}

// TestFaultsOfAPlainCluster has the faults whose conditions few seeds meet.
func TestFaultsOfAPlainCluster(t *testing.T) {
	if testing.Short() {
		t.Skip("it takes some seconds")
	}
	strikePlainClusters(t)
}

func strikePlainClusters(t *testing.T) {
	type causes = []func(*robot) bool
	for _, c := range []struct {
		name    string
		options world.Options
		causes  causes
	}{
		{name: "split", causes: causes{(*robot).split}},
		{name: "fork", causes: causes{(*robot).fork}},
		{name: "decay", causes: causes{(*robot).damageMetadata, (*robot).ageCertificate, (*robot).failBackup, (*robot).crashOften}},
		{name: "services", causes: causes{(*robot).pauseNetwork, (*robot).lackFreezeHook, (*robot).skipBackups}},
		{name: "import", causes: causes{(*robot).killImport}},
		{name: "history", causes: causes{(*robot).shortenHistory}},
		{name: "mirror", causes: causes{func(r *robot) bool { r.addStandby(); return r.promoteStandby() }}},
		{"old level", world.Options{Level: state.OldestLevel}, causes{(*robot).stayAtOldLevel}},
		{"NVMe", world.Options{NVMe: true}, causes{(*robot).troubleHosts}},
	} {
		t.Run(c.name, func(t *testing.T) {
			c.options.Seed = 1
			runWith(t, c.options, func(r *robot) {
				r.buildPlain()
				for _, cause := range c.causes {
					if !cause(r) {
						r.fatalf("the fault was not possible")
					}
					r.operate()
				}
				r.expectHealth()
			})
		})
	}
}

// buildPlain makes three nodes, and one guest with three copies.
func (r *robot) buildPlain() {
	r.plan = plan{nodes: 3, groups: 8}
	for i := range r.plan.nodes {
		r.addMachine("", r.driveSizes(i)...).Start()
	}
	r.must(r.w.TryFormat(manage.FormatRequest{Copies: 3, PGs: r.plan.groups}), "format")
	r.expect(time.Minute, "the new cluster is complete", func() bool {
		return r.w.WholeNow() && r.w.AllServe() && len(r.machines[0].Node().Voters()) == 3
	})
	for _, m := range r.machines {
		m.id = m.Node().Self().Node
	}
	r.set("rebuild-after", rebuildAfter.String())
	r.set("resume-wait", "5s")
	r.program = r.w.Program("guest")
	for _, c := range r.addGuest(manage.CreateRequest{Name: "main"}).cells {
		r.must(c.restore(), "write "+c.String())
	}
	r.expect(time.Minute, "all data is in place", r.w.WholeNow)
}

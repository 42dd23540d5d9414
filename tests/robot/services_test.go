package robot

import (
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/nvme/initiator"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// These troubles are about a cluster's services, and meet no other fault. No seed draws them.

// glimpse waits for a finding that lasts only a moment.
func (r *robot) glimpse(at *machine, code health.Code) {
	for range 2000 {
		if st, _ := at.Admin().Status(r.ctx()); slices.Contains(codesOf(st.Findings), code) {
			seen[code] = true
			return
		}
		time.Sleep(5 * time.Millisecond)
	}
	r.fatalf("%v does not report %s", at, code)
}

// pauseNetwork cuts all nodes off for longer than a lease. Waiting is the remedy afterwards.
func (r *robot) pauseNetwork() bool {
	r.notef("FAULT: the network pauses")
	for _, m := range r.machines {
		m.Isolate()
	}
	time.Sleep(15 * time.Second)
	r.w.Net.HealAll()
	r.glimpse(r.machines[0], health.Electing)
	return true
}

// skipBackups shuts the cluster down for more than a day. One VDI has a backup, and one has none.
func (r *robot) skipBackups() bool {
	backUp := func(name string) {
		snap := r.w.Map().VDI(r.w.Snapshot(name, ""))
		r.w.Propose(&state.Command{BackedUp: &state.BackedUp{Snapshots: []state.VidGen{{Vid: snap.Vid, Gen: snap.Gen}}}})
	}
	r.w.Create("new", 4<<20)
	backUp("main")
	r.program.Close()
	r.notef("FAULT: a shutdown is interrupted; then the cluster is off for a day")
	r.w.Propose(&state.Command{Shutdown: &state.Shutdown{Down: true}})
	r.notef("REMEDY: %s", r.awaitFinding(r.machines[1], health.ShuttingDown).Remedies[0].Text)
	r.must(r.machines[1].Admin().Shutdown(r.ctx()), "shut down")
	r.expect(time.Minute, "all nodes have stopped", func() bool { return len(r.those((*machine).runs)) == 0 })
	time.Sleep(health.BackupAgeMax + time.Hour)
	for _, m := range r.machines {
		r.start(m)
	}
	r.expect(time.Minute, "the cluster is back", func() bool { return r.w.AllServe() && r.w.WholeNow() })
	r.restartGuests(health.Remedy{Loses: true})
	for _, c := range r.cells() {
		c.setLoss(nothing)
	}
	r.mend(health.BackupLate, func() { backUp("main") })
	r.mend(health.BackupMissing, func() { backUp("new") })
	return true
}

// lackFreezeHook asks for a quiesced snapshot of a guest that no program can freeze.
func (r *robot) lackFreezeHook() bool {
	setGuest := func(name string) {
		_, err := r.client().ConfigureVDI(r.ctx(), manage.SettingsRequest{Name: "main", Settings: map[string]string{state.GuestSetting: name}})
		r.must(err, "set the guest")
	}
	r.notef("FAULT: a guest has no freeze hook")
	setGuest("web")
	_, err := r.client().TakeSnapshot(r.ctx(), manage.SnapshotRequest{Name: "main", Quiesce: true})
	r.must(err, "snapshot")
	r.mend(health.NotQuiesced, func() { setGuest("") })
	return true
}

// shortenHistory has another program nearly fill a drive under a VDI with minutely snapshots.
func (r *robot) shortenHistory() bool {
	setRule := func(rule string) {
		_, err := r.client().ConfigureVDI(r.ctx(), manage.SettingsRequest{Name: "main", Settings: map[string]string{state.SnapshotsSetting: rule}})
		r.must(err, "set the rule")
	}
	setRule("5 minutely")
	m, d := r.workingDrive()
	r.notef("FAULT: another program nearly fills drive %s of %v", d.path, m)
	d.leave(overhead + 4<<20)
	r.mend(health.HistoryShort, func() {
		d.setForeign(0)
		setRule("5 minutely")
	})
	setRule("")
	return true
}

// stayAtOldLevel has the finding of a cluster that was formatted by an older release.
func (r *robot) stayAtOldLevel() bool {
	r.mend(health.LevelBehind, func() {
		_, err := r.client().Upgrade(r.ctx())
		r.must(err, "upgrade")
	})
	return true
}

// troubleHosts takes paths from NVMe hosts, and starts a copy of one host's machine.
func (r *robot) troubleHosts() bool {
	r.w.Create("db", 64<<20)
	first, second := r.w.NVMeHost(1), r.w.NVMeHost(2)
	x := first.Grant("db", "")
	hasPaths := func(h *world.NVMeHost, n int) {
		r.expect(time.Minute, h.Name+" has its paths", func() bool {
			_, grant := r.w.Map().GrantOf(x.NQN, h.NQN)
			return len(slices.DeleteFunc(slices.Clone(grant.Paths[:]), func(has bool) bool { return !has })) == n
		})
	}
	revoke := func(h *world.NVMeHost) {
		_, err := r.client().RevokeHost(r.ctx(), manage.RevokeHostRequest{Name: "db", Host: h.NQN})
		r.must(err, "revoke")
	}
	disk := initiator.Open(first.Config(x), world.Portals(x)...)
	defer disk.Close()
	hasPaths(first, 3)
	_, err := r.client().MoveExport(r.ctx(), manage.MoveExportRequest{Name: "db", Node: r.machines[0].ref()})
	r.must(err, "move the export")

	r.notef("FAULT: a host loses a path, and a second host has only that one")
	r.w.Net.Cut(first.Name, r.machines[1].Host)
	hasPaths(first, 2)
	other := initiator.Open(second.Config(second.Grant("db", "")), r.machines[1].Portal())
	defer other.Close()
	r.awaitFinding(r.contact(), health.NVMePathLost)
	r.mend(health.NVMeUnserved, r.w.Net.HealAll)

	r.notef("FAULT: the second host loses its power")
	r.w.Net.Kill(second.Name)
	r.mend(health.NVMeHostLost, func() { revoke(second) })

	r.notef("FAULT: another machine has the name of the first host")
	copied := r.w.NVMeHost(3)
	copied.NQN = first.NQN
	cfg := copied.Config(x)
	cfg.Machine = "from the same image"
	twin := initiator.Open(cfg, world.Portals(x)...)
	r.mend(health.NVMeTwin, func() {
		twin.Close()
		revoke(first)
	})
	return true
}

package libvirt

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/nbdtab"
	"github.com/sheepdog-go/sheepdog/internal/app/platform"
)

func TestOnlyALiveMigrationGetsAHandover(t *testing.T) {
	for name, between := range map[string]func(*rig){
		"live":    func(*rig) {},
		"offline": func(r *rig) { r.write("/etc/libvirt/qemu/vm.xml", domain) },
		"refused": func(r *rig) { r.Pass(patience) },
		"failed":  func(r *rig) { r.do("prepare begin", "started begin", "release end"); r.nothingIsLeft() },
		"the host has crashed": func(r *rig) {
			r.do("prepare begin")
			r.check(os.RemoveAll(r.hook.Root + nbdtab.SocketDir))
			clear(r.active)
		},
		"refused for its UUID": func(r *rig) {
			r.check(r.hook.Do(r.Ctx, "vm", "migrate begin", strings.NewReader(strings.Replace(domain, "<devices>", "<uuid>7</uuid><devices>", 1))))
		},
		"failed in an outage": func(r *rig) {
			r.do("prepare begin")
			r.back = time.Now().Add(2 * time.Second)
			r.do("release end")
		},
	} {
		run(t, name, func(t *testing.T, r *rig) {
			defer r.open("there", true)()
			r.do("migrate begin")
			between(r)
			r.do("prepare begin")
			if h := r.vm().Handover; (h != nil) != (name == "live") || !r.active[unit] {
				t.Errorf("the start has the handover %v and the units %v", h, r.active)
			}
			r.do("release end")
			r.nothingIsLeft()
		})
	}
}

func TestStartDoesNotEndAnotherGuestsMigration(t *testing.T) {
	run(t, "an heir", func(t *testing.T, r *rig) {
		defer r.open("there", true)()
		r.Propose(&state.Command{HandoverVDI: &state.HandoverVDI{Name: "vm", To: []string{"here", "program2"}, For: time.Minute}})
		defer r.open("here", false)()
		err := r.try("prepare begin")
		if r.do("release end"); !strings.Contains(fmt.Sprint(err), "being handed over") || r.vm().Handover == nil {
			t.Errorf("%v, with the handover %v", err, r.vm().Handover)
		}
	})
}

func TestMigrationWaitsForTheLastSource(t *testing.T) {
	run(t, "of an idle disk", func(t *testing.T, r *rig) {
		time.AfterFunc(5*time.Second, r.open("first", true))
		r.Propose(&state.Command{HandoverVDI: &state.HandoverVDI{Name: "vm", For: time.Minute}})
		defer r.open("second", true)()
		r.do("migrate begin", "prepare begin")
		if r.Pass(10 * time.Second); r.vm().LastWriter() != "qemu 7 on second" || r.vm().Handover == nil {
			t.Errorf("%s has the VDI, with the handover %v", r.vm().LastWriter(), r.vm().Handover)
		}
	})
}

func TestStartInAnOutageKeepsNoHandover(t *testing.T) {
	run(t, "by TCP", func(t *testing.T, r *rig) {
		const disk = `<disk><source protocol='nbd' name='vm'><host name='127.0.0.1'/></source></disk>`
		defer r.open("there", true)()
		r.Propose(&state.Command{HandoverVDI: &state.HandoverVDI{Name: "vm", To: []string{"here"}, For: time.Minute}})
		r.back = time.Now().Add(time.Second)
		r.check(r.hook.Do(r.Ctx, "vm", "prepare begin", strings.NewReader(disk)))
		r.Pass(time.Second)
		if r.check(r.hook.Do(r.Ctx, "vm", "started begin", strings.NewReader(disk))); r.vm().Handover != nil {
			t.Error("the guest can take the VDI over")
		}
	})
}

func TestReleaseKeepsTheHandoverToTheNextHost(t *testing.T) {
	run(t, "onward", func(t *testing.T, r *rig) {
		defer r.open("here", true)()
		r.do("migrate begin", "prepare begin", "started begin")
		r.Propose(&state.Command{HandoverVDI: &state.HandoverVDI{Name: "vm", To: []string{"next"}, For: time.Minute}})
		if r.do("release end"); r.vm().Handover == nil {
			t.Error("it was cancelled")
		}
	})
}

func TestG10SavedGuestResumesOnlyOnItsDisk(t *testing.T) {
	live := func(r *rig) {
		r.do("prepare begin")
		defer r.open("here", true)()
		r.do("started begin")
	}
	replug := func(r *rig) {
		defer r.open("here", false)()
		writer := r.Machine(0).Node().Map().WriterOf(r.vm().Vid)
		r.Propose(&state.Command{ConfirmSess: &state.ConfirmSess{Sess: writer.ID}})
	}
	failRestore := func(openers ...string) func(*rig) {
		return func(r *rig) {
			r.save()
			r.write("/proc/9/fd/0", "")
			r.do("restore begin", "prepare begin")
			for _, label := range openers {
				r.openFor(label, true)()
			}
			r.do("release end")
		}
	}
	saveInOutage := func(r *rig) { r.back = time.Now().Add(2 * time.Second); r.save() }
	arrive := func(r *rig) {
		r.do("release end")
		endSource := r.open("there", true)
		r.do("migrate begin", "prepare begin")
		// The simulated programs have other host names.
		r.Propose(&state.Command{HandoverVDI: &state.HandoverVDI{Name: "vm", For: time.Minute}})
		defer r.open("here", false)()
		r.do("started begin")
		endSource()
		r.Pass(time.Second)
	}
	for name, c := range map[string]struct {
		then    func(*rig)
		refused bool
	}{
		"untouched":       {(*rig).save, false},
		"read":            {func(r *rig) { r.save(); r.open("there", false)() }, false},
		"snapshot":        {func(r *rig) { r.save(); r.Snapshot("vm", "new") }, false},
		"outage":          {saveInOutage, false},
		"saved elsewhere": {func(r *rig) { r.do("release end"); r.open("there", true)() }, false},
		"written":         {func(r *rig) { r.save(); r.open("there", true)() }, true},
		"fenced before":   {func(r *rig) { r.open("there", true)(); r.save() }, true},
		"restored before": {func(r *rig) { r.save(); live(r); r.do("release end") }, true},
		"rolled back":     {func(r *rig) { r.save(); r.Propose(&state.Command{Rollback: &state.Rollback{Name: "vm", Snap: "old"}}) }, true},
		"damaged record":  {func(r *rig) { r.save(); r.write("/var/lib/libvirt/sheepdog/vm.json", "{") }, true},
		"fenced here":     {func(r *rig) { r.openFor("qemu-io 8 on here", true)(); r.save() }, true},
		"unlocked before": {func(r *rig) { r.Propose(&state.Command{Unlock: &state.Unlock{Name: "vm"}}); r.save() }, true},

		"replugged":          {func(r *rig) { replug(r); r.Snapshot("vm", "new"); r.save() }, false},
		"changed, replugged": {func(r *rig) { r.open("there", true)(); r.open("here", false)(); r.save() }, false},
		"replugged, fenced":  {func(r *rig) { replug(r); r.open("there", true)(); r.save() }, true},
		"replugged, written": {func(r *rig) { replug(r); r.save(); r.open("here", true)() }, true},
		"migrated":           {func(r *rig) { arrive(r); r.save() }, false},
		"migrated, fenced":   {func(r *rig) { arrive(r); r.open("there", true)(); r.save() }, true},

		"replugged, probed":        {func(r *rig) { replug(r); r.open("there", false)(); r.save() }, false},
		"replugged, outage":        {func(r *rig) { replug(r); saveInOutage(r); r.open("there", false)() }, false},
		"outage, written":          {func(r *rig) { saveInOutage(r); r.open("there", true)() }, true},
		"outage, restored before":  {func(r *rig) { saveInOutage(r); live(r); r.do("release end") }, true},
		"migrated, probed":         {func(r *rig) { arrive(r); r.open("there", false)(); r.save() }, false},
		"migrated, fenced, probed": {func(r *rig) { arrive(r); r.open("there", true)(); r.open("here", false)(); r.save() }, true},

		"a restore has failed":   {failRestore("qemu 8 on here"), false},
		"failed, written":        {failRestore("qemu-io 8 on here"), true},
		"failed, written before": {failRestore("qemu 8 on there", "qemu 8 on here"), true},
		"failed, another guest":  {failRestore("qemu 9 on here"), true},

		"shared since": {func(r *rig) {
			r.save()
			r.Propose(&state.Command{SetShared: &state.SetShared{Name: "vm", Shared: true}})
		}, true},
		"not found": {func(r *rig) { r.save(); r.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "vm"}}) }, true},

		"managed, and a start has failed": {func(r *rig) {
			r.write("/var/lib/libvirt/qemu/save/vm.save", "")
			r.do("release end")
			r.open("there", true)()
			r.do("restore begin")
			if r.try("prepare begin") == nil {
				r.T.Error("the guest starts")
			}
			r.do("release end")
		}, true},
	} {
		run(t, name, func(t *testing.T, r *rig) {
			r.open("there", true)()
			r.Snapshot("vm", "old")
			live(r)
			c.then(r)
			err := r.try("restore begin")
			if err == nil {
				err = r.try("prepare begin")
			}
			if (err != nil) != c.refused {
				t.Fatalf("the restore ends with %v", err)
			}
			if _, file, advised := strings.Cut(fmt.Sprint(err), "after: rm "); advised {
				r.check(os.Remove(strings.Trim(file, "'")))
			}
			r.do("restore begin", "prepare begin")
		})
	}
}

func TestG10RefusalNamesAViewer(t *testing.T) {
	run(t, "nbdfuse", func(t *testing.T, r *rig) {
		r.do("prepare begin")
		end := r.open("here", true)
		r.do("started begin")
		end()
		r.save()
		r.openFor("nbdfuse 8 on there", true)()
		said := fmt.Sprint(r.try("restore begin"), r.try("prepare begin"))
		if !strings.Contains(said, "nbdfuse 8 on there") || !strings.Contains(said, "sheep-nbd -r") {
			t.Errorf("the restore ends with %s", said)
		}
	})
}

func TestAutostartOutlastsAnOutage(t *testing.T) {
	run(t, "no quorum", func(t *testing.T, r *rig) {
		r.write("/etc/libvirt/qemu/autostart/vm.xml", "")
		r.back = time.Now().Add(2 * patience)
		if err := r.try("prepare begin"); !isOutage(err) || !r.active["later"] || r.active[unit] {
			t.Fatalf("%v, with the units %v", err, r.active)
		}
		if r.do("release end", "await cluster"); r.starts != 1 || time.Now().Before(r.back) {
			t.Errorf("%d starts, %v before the quorum", r.starts, time.Until(r.back))
		}
	})
}

func TestOtherServersDisksNeedNoCluster(t *testing.T) {
	run(t, "migrate, save, restore", func(t *testing.T, r *rig) {
		const disk = `<disk><source protocol='nbd' name='x'><host name='filer'/></source></disk>`
		r.back = time.Now().Add(time.Hour)
		r.write("/var/lib/libvirt/qemu/save/vm.save", "")
		for _, name := range []string{"migrate begin", "prepare begin", "started begin", "release end", "restore begin", "prepare begin"} {
			r.check(r.hook.Do(r.Ctx, "vm", name, strings.NewReader(disk)))
		}
	})
}

func TestMissingVDIIsRefusedAtOnce(t *testing.T) {
	run(t, "deleted", func(t *testing.T, r *rig) {
		r.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "vm"}})
		r.broken = true
		begun := time.Now()
		if err := r.try("prepare begin"); !strings.Contains(fmt.Sprint(err), "VDI vm") || time.Since(begun) >= patience {
			t.Errorf("%v after %v", err, time.Since(begun))
		}
	})
}

func TestRecordsOfRelease06(t *testing.T) {
	run(t, "two guests share a unit", func(t *testing.T, r *rig) {
		r.active[unit] = true
		r.write("/run/sheep-nbd/.hook/started/"+unit, "/run/sheep-nbd/vm")
		r.write("/run/sheep-nbd/.hook/needs/vm", "\n"+unit)
		r.write("/run/sheep-nbd/.hook/needs/other", unit)
		if r.do("release end"); !r.active[unit] {
			t.Error("the other guest has lost its server")
		}
		r.check(r.hook.Do(r.Ctx, "other", "release end", strings.NewReader("<domain/>")))
		r.nothingIsLeft()
	})
}

func TestDisks(t *testing.T) {
	table := nbdtab.Table{
		{Number: 1, Name: "büro", Words: []string{"db:monday", "-r", "--socket=/run/b.sock"}},
		{Number: 2, Name: "web", Words: []string{"www", "-c", "/dev/nbd3"}},
	}
	socket := func(path string) string { return `<disk type='vhostuser'><source path='` + path + `'/></disk>` }
	for text, want := range map[string]string{
		domain:                                 "vm " + unit,
		socket("/run/sheep-nbd/a&amp;-b.sock"): `a&-b sheep-nbd@a\x26-b.service`,
		socket("/run/b.sock"):                  `db:monday sheep-nbd@b\xc3\xbcro.service reads`,
		socket("/run/sheep-nbd/web.sock"):      "",
		socket("/run/sheep-nbd/x/y.sock"):      "",

		socket("/run/sheep-nbd/" + strings.Repeat("ü", 40) + ".sock"): "refused",

		`<disk type='block'><source dev='/dev/nbd3'/><readonly/></disk>`: "www sheep-nbd@web.service reads",

		`<disk><source protocol='nbd' name='vm'><host name='node'/></source></disk>`: "vm",

		`<disk><backingStore><source protocol='nbd' name='vm'/></backingStore></disk>`: "vm",

		`<disk><backingStore><source protocol='nbd' name='vm'/></backingStore><readonly/></disk>`: "vm  reads",

		`<domain><metadata>` + socket("/run/b.sock") + `</metadata></domain>`: "",
	} {
		parsed, err := platform.ParseDomain(strings.NewReader(text))
		got := ""
		for _, found := range parsed.Disks {
			d := resolve(found, table)
			if got = d.vdi + " " + d.unit; d.ReadOnly {
				got += " reads"
			} else if d.err != nil {
				got = "refused"
			}
		}
		if err != nil || strings.TrimSpace(got) != want {
			t.Errorf("%s: %q, %v; want %q", text, got, err, want)
		}
	}
}

func FuzzDefinition(f *testing.F) {
	f.Add(domain, "vm")
	f.Add("<disk", strings.Repeat("ü", 100))
	f.Fuzz(func(t *testing.T, text, guest string) {
		parsed, _ := platform.ParseDomain(strings.NewReader(text))
		units := []string{(&step{guest: guest}).laterUnit()}
		for _, found := range parsed.Disks {
			if d := resolve(found, nil); d.err == nil {
				units = append(units, d.unit)
			}
		}
		for _, unit := range units {
			if len(unit) > unitBytesMax || strings.ContainsAny(unit, "/ \n*") {
				t.Errorf("%q is no name of a unit", unit)
			}
		}
	})
}

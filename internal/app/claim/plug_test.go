package claim_test

import (
	"sync"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/app/platform"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

var unlisted, asCD, asDisk = platform.Use{Unlisted: true}, platform.Use{ReadOnly: true}, platform.Use{}

// list changes what libvirt's status says about the guest's disk.
func (g *guest) list(use platform.Use) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.uses[g.pid] = use
}

func (r rig) reads(do func(*client.Op) error, want byte) {
	r.T.Helper()
	op := &client.Op{Kind: wire.KindRead, Len: 4096, Data: block(^want)}
	if err := do(op); err != nil || op.Data[0] != want {
		r.T.Errorf("the guest has read %q instead of %q: %v", op.Data[0], want, err)
	}
}

func TestG12HotPluggedReaderGivesUpTheLock(t *testing.T) {
	for name, listing := range map[string]func(rig, *guest){
		"idle": func(r rig, g *guest) {
			g.list(asCD)
			r.unlocked()
			r.reads(g.conn.Do, 'A') // without a reconnect
		},
		"busy": func(r rig, g *guest) {
			if _, err := r.Machine(0).Admin().ConfigureVDI(r.Ctx, manage.SettingsRequest{Name: "vm", Settings: map[string]string{"iops": "10"}}); err != nil {
				r.T.Fatal(err)
			}
			var reading sync.WaitGroup
			for range 16 {
				reading.Go(func() {
					for range 8 {
						r.reads(g.conn.Do, 'A')
					}
				})
			}
			r.Pass(time.Second)
			g.list(asCD)
			reading.Wait()
		},
		"in an outage": func(r rig, g *guest) {
			r.Machine(0).Pause()
			g.list(asCD)
			time.AfterFunc(20*time.Second, r.Machine(0).Resume)
			r.reads(g.conn.Do, 'A')
		},
		"without a server": func(r rig, g *guest) {
			r.a.current().kill()
			g.list(asCD)
			r.unlocked()
			r.b.mustBoot().quit()
			r.a.start().connect()
		},
		"after a restart": func(r rig, g *guest) {
			r.a.current().stop()
			r.a.start().connect()
			r.reads(g.do, 'A')
			g.list(asCD)
		},
		"in a migration": func(r rig, g *guest) {
			g.list(asCD)
			target := r.b.bootWith(asCD)
			r.reads(target.do, 'A')
			target.quit()
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, world.Options{Nodes: 1, Groups: 4}, false, func(t *testing.T, r rig) {
				author := r.b.mustBoot()
				author.works(0, 'A')
				author.quit()
				g := r.a.bootWith(unlisted)
				if r.Pass(time.Second); r.writer() == nil {
					t.Fatal("a disk of an unknown mode has no lock")
				}
				listing(r, g)
				r.Pass(time.Second)
				r.unlocked()
				second := r.b.bootWith(unlisted)
				second.works('A', 'B')
				r.reads(g.do, 'B')
				if g.write('X') == nil {
					t.Error("a reader can write")
				}
				r.a.current().stop()
				r.a.start().connect()
				r.reads(g.do, 'B')
				second.works('B', 'C')
				second.quit()
				g.conn.Close()
				r.Until(time.Minute, "no session is left", func() bool { return len(r.Map().Sessions) == 0 })
			})
		})
	}
}

func TestG12HotPluggedWriterKeepsTheLock(t *testing.T) {
	replug := func(meanwhile func(rig)) func(rig, *guest) {
		return func(r rig, g *guest) {
			g.list(asCD)
			r.unlocked()
			meanwhile(r)
			g.conn.Close()
			g.list(unlisted)
			if err := g.attach(); err != nil {
				r.T.Fatal(err)
			}
			g.list(asDisk)
		}
	}
	for name, plug := range map[string]func(rig, *guest){
		"listed":       func(_ rig, g *guest) { g.list(asDisk) },
		"never listed": func(r rig, g *guest) { r.Pass(61 * time.Second); g.list(asCD) },
		"written":      func(_ rig, g *guest) { g.works(0, 0); g.list(asCD) },
		"after a CD":   replug(func(rig) {}),
		"after a CD that left unseen": replug(func(r rig) {
			r.a.current().stop()
			r.a.start().connect()
		}),
	} {
		t.Run(name, func(t *testing.T) {
			run(t, world.Options{Nodes: 1, Groups: 4}, false, func(t *testing.T, r rig) {
				g := r.a.bootWith(unlisted)
				plug(r, g)
				r.Pass(time.Second)
				if _, err := r.b.boot(); err == nil {
					t.Error("another host has got the VDI")
				}
				g.works(0, 'A')
			})
		})
	}
}

func TestG12ArgumentsDescribeOnlyTheFirstDisk(t *testing.T) {
	run(t, world.Options{Nodes: 1, Groups: 4}, false, func(t *testing.T, r rig) {
		g := r.a.bootWith(platform.Use{ReadOnly: true, AtStart: true})
		r.a.current().stop()
		r.a.start().connect()
		if r.reads(g.do, 0); r.vm().SessGen != 0 {
			t.Error("a reader has locked the VDI")
		}
		g.conn.Close()
		g.works(0, 'A')
	})
}

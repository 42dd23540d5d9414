package fill_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/tier"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

var (
	firstSeed = flag.Uint64("fill.first", 0, "the first seed of the simulations")
	seeds     = flag.Uint64("fill.seeds", 12, "how many seeds each runs")
)

// TestSimulatedSources: under a guest's writes, a source stalls, fails, changes and comes back,
// nodes lose power, and the command is killed and repeated with other sources. No wrong source is
// accepted. The fill ends with the right bytes, or with a finding whose remedy leads to them.
func TestSimulatedSources(t *testing.T) {
	tier.Long(t)
	eachSeed(t, simulateSources)
}

func eachSeed(t *testing.T, simulate func(*testing.T, *world.World, *rand.Rand)) {
	for seed := *firstSeed; seed < *firstSeed+*seeds; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			world.Run(t, world.Options{Groups: 4, Seed: seed, LoseUnsynced: true}, func(t *testing.T, w *world.World) {
				defer time.AfterFunc(time.Hour, func() { panic(t.Name() + " still waits") }).Stop()
				simulate(t, w, rand.New(rand.NewPCG(seed, 95)))
			})
		})
	}
}

func simulateSources(t *testing.T, w *world.World, r *rand.Rand) {
	const objects = 40
	original := newDrive("/first", objects, []string{"", "1.0"}[r.IntN(2)])
	original.delay = 25 * time.Second
	source, stop := original.copyAs(original.name, original.stamp), func() {}
	commands := 0
	// command ends the one before. It returns the error of one that is refused.
	command := func(d *drive) error {
		stop()
		commands++
		p, accepted := w.Program(fmt.Sprint("importer", commands)), make(chan error, 1)
		ctx, cancel := context.WithCancel(w.Ctx)
		ended := later(func() error { return importFrom(ctx, p, d, func() { accepted <- nil }) })
		select {
		case <-accepted:
			kill := r.IntN(2) == 0
			stop = func() {
				if stop = func() {}; kill {
					p.Kill()
				}
				cancel()
				<-ended
			}
			return nil
		case err := <-ended:
			cancel()
			return err
		}
	}
	if err := command(source); err != nil {
		t.Fatal(err)
	}
	ctx, stopGuest := context.WithCancel(w.Ctx)
	defer stopGuest()
	disk, own, guest := w.Open(w.Program("guest").Client, "vm"), rand.New(rand.NewPCG(r.Uint64(), 0)), make(chan world.Blocks, 1)
	excused := func(off int64, err error) bool { return errors.Is(err, syscall.EIO) && off%object != 0 } // only second blocks go bad
	go func() { guest <- guestOf(ctx, t, disk, own, image(objects), objects, excused) }()

	for step := 0; step < 8 && w.Map().HasFills(); step++ {
		d, fault := source, r.IntN(9)
		t.Logf("step %d: fault %d", step, fault)
		switch fault {
		case 0:
			d.with(func() { d.epoch++ })
		case 1:
			d.with(func() { d.away = true })
			time.AfterFunc(time.Duration(r.IntN(60))*time.Second, func() { d.with(func() { d.away = false }) })
		case 2:
			d.with(func() { d.bad[int64(r.IntN(objects))*object+block] = true })
		case 3:
			d.rewrite()
		case 4:
			m := w.Machine(r.IntN(3))
			w.Kill(world.Power, m)
			m.Start()
		case 5:
			other := original.copyAs("/other", "")
			if other.rewrite(); !errors.Is(command(other), state.ErrWrong) && w.Map().HasFills() {
				t.Fatal("another disk was not refused")
			}
		case 6:
			t.Logf("the same source: %v", command(d))
		default:
			source = original.copyAs(fmt.Sprint("/copy", step), fmt.Sprint(step, ".0"))
			t.Logf("a copy: %v", command(source))
		}
		time.Sleep(time.Duration(r.IntN(30)) * time.Second)
	}

	stop()
	if w.Map().HasFills() {
		w.Until(2*time.Minute, "a finding says how to continue", func() bool {
			for _, code := range []health.Code{health.FillStalled, health.DataDamaged} {
				if f := finding(w, code); f != nil && len(f.Remedies[0].Steps) > 0 && f.Remedies[0].Steps[0].Kind == health.ContinueFill {
					return true
				}
			}
			return !w.Map().HasFills()
		})
		if err := importFrom(w.Ctx, w.Program("remedy"), original, nil); err != nil {
			t.Fatalf("the remedy: %v", err)
		}
	}
	stopGuest()
	holds(disk, <-guest, "at the end")
}

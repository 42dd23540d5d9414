package fill_test

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
	"github.com/sheepdog-go/sheepdog/vdi/fill"
)

// restoreAt begins `restore --all --now`, and returns each VDI's error.
func (c *command) restoreAt(at time.Time, patterns ...string) (*archive.Plan, map[string]error) {
	plan, errs := must(archive.NewPlan(c.ctx, c.From, archive.Selection{At: at, Patterns: patterns, Into: c.to.Client.Map()})), map[string]error{}
	must(plan.Restore(c.ctx, c.to, archive.RestoreOptions{Now: c.Now, Finished: func(it *archive.Item, _ bool, err error) { errs[it.Name] = err }}))
	return plan, errs
}

func TestF8RepeatedRestoreDoesWhatItIsAsked(t *testing.T) {
	withSite(t, func(s *site) {
		names, clean, infected := []string{"db", "web"}, image(1), world.Blocks{0: blockOf(66)}
		for _, name := range names {
			s.Create(name, object)
			s.write(name, clean)
		}
		s.backUp(names...)
		before := time.Now()
		held := s.command() // its holds keep the first backups from the rule
		must(held.Restore(held.ctx, held.to, "db", before, "db-old"))
		must(held.Restore(held.ctx, held.to, "web", before, "web-old"))
		held.interrupt()
		for _, name := range names {
			s.write(name, infected)
		}
		s.backUp(names...)
		for _, name := range []string{"db", "web", "web-old"} {
			s.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: name, Snapshots: s.Map().Index, Purge: true}})
		}

		c := s.command()
		if _, err := c.Restore(c.ctx, c.to, "db", archive.Latest, "db-old"); !errors.Is(err, fs.ErrExist) || !strings.Contains(err.Error(), "--at=") {
			t.Errorf("without the time of the first command: %v", err)
		}
		c.restoreAt(archive.Latest)
		c.interrupt()
		s.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "db"}}) // its snapshot stays

		c = s.command()
		plan, errs := c.restoreAt(before)
		if errs["db"] != nil || !errors.Is(errs["web"], fs.ErrExist) || !strings.Contains(errs["web"].Error(), "`sheep vdi delete web --with-snapshots`") {
			t.Fatalf("with an earlier time: %v", errs)
		}
		others := c.Others(s.p.Map(), plan.Items)
		if len(others) != 2 || !slices.ContainsFunc(others, func(text string) bool { return strings.HasPrefix(text, "deleted/db/") }) {
			t.Errorf("the others are %q", others)
		}
		s.Propose(&state.Command{DeleteVDI: &state.DeleteVDI{Name: "web", Snapshots: s.Map().Index}})
		if _, errs = c.restoreAt(before); errors.Join(errs["db"], errs["web"], c.finish()) != nil {
			t.Fatalf("after the remedy: %v, %v", errs, c.err)
		}
		s.holds("db", clean, "as of the earlier time")
		s.holds("web", clean, "as of the earlier time")

		c = s.command()
		for _, layer := range s.p.Map().Fills() { // as the status names them
			name, at := s.p.Map().Dependents(layer)[0], archive.Latest
			if len(layer.Fill.Options) > 0 {
				at = must(time.Parse("--at="+archive.Stamp, layer.Fill.Options[0]))
			}
			must(c.Restore(c.ctx, c.to, layer.Fill.Backup, at, name))
		}
		if err := c.finish(); err != nil || s.p.Map().HasFills() {
			t.Errorf("fills remain: %v", err)
		}
	})
}

// TestF9StalledFillDelaysNoBackup: the VDI comes last, fails at once, and is backed up later.
func TestF9StalledFillDelaysNoBackup(t *testing.T) {
	withSite(t, func(s *site) {
		p, layer := begin(s.World, 2*object, image(2))
		s.Create("web", object)
		dir := must(archive.Write(context.Background(), s.dir, func(string) {}))
		defer dir.Close()
		run := &archive.Run{Client: s.p.Client, Propose: s.p.Cluster().Propose, To: dir, Report: func(string, uint64, uint64) {}}
		var order []string
		began := time.Now()
		err := run.Disks(s.Ctx, []string{"vm", "web"}, func(name string, save func() (*archive.Done, error)) {
			order = append(order, name)
			if _, err := save(); errors.Is(err, syscall.EBUSY) != (name == "vm") {
				t.Errorf("%s: %v", name, err)
			}
		})
		if err != nil || !slices.Equal(order, []string{"web", "vm"}) || time.Since(began) > 5*time.Second {
			t.Fatalf("%v after %v: %v", order, time.Since(began), err)
		}
		f := fill.New(s.Ctx, p.Cluster(), fill.Options{}) // it serves only wanted objects so far
		defer f.Wait()
		if err := f.Add(layer, image(2).Source(nil), func(error) {}); err != nil {
			t.Fatal(err)
		}
		must(run.Disk(s.Ctx, "vm"))
	})
}

// TestF4ImageCompletesARestore: the image differs where nothing can tell. So the next backup must
// not build on the one that was being restored.
func TestF4ImageCompletesARestore(t *testing.T) {
	withSite(t, func(s *site) {
		s.Create("vm", 3*object)
		s.write("vm", image(3))
		s.backUp("vm")
		s.purge("vm")
		c := s.command()
		must(c.Restore(c.ctx, c.to, "vm", archive.Latest, "vm"))
		s.holds("vm", image(1), "before the background begins")
		c.interrupt()
		s.write("vm", world.Blocks{object: blockOf(77)})
		s.backUp("vm")

		other := newDrive("/other.raw", 3, "1.0")
		other.rewrite()
		for _, wrong := range []*drive{other, newDrive("/larger.raw", 4, "1.0")} {
			if err := substitute(s.Ctx, s.p, s.p.Map().Fills()[0], wrong); !errors.Is(err, state.ErrWrong) {
				t.Fatalf("%s: %v", wrong.name, err)
			}
		}
		alike := newDrive("/alike.raw", 3, "1.0")
		alike.blocks[2*object] = blockOf(88)
		if err := substitute(s.Ctx, s.p, s.p.Map().Fills()[0], alike); err != nil {
			t.Fatal(err)
		}
		want := world.Blocks{0: blockOf(1), object: blockOf(77), 2 * object: blockOf(88)}
		s.holds("vm", want, "from the image")
		s.backUp("vm")
		must(archive.Restore(s.Ctx, must(archive.Read(s.dir)), c.to, "vm", archive.Latest, "copy"))
		s.holds("copy", want, "from the next backup")
	})
}

func TestF8RepeatedRestoreHeedsItsRedundancy(t *testing.T) {
	withSite(t, func(s *site) {
		s.Create("vm", object)
		s.write("vm", image(1))
		s.backUp("vm")
		s.purge("vm")
		for _, try := range []struct {
			copies  int
			refused bool
		}{{2, false}, {3, true}, {2, false}, {0, false}} {
			c := s.command()
			c.to.Copies = try.copies
			if _, err := c.Restore(c.ctx, c.to, "vm", archive.Latest, "vm"); errors.Is(err, fs.ErrExist) != try.refused {
				t.Errorf("%d copies: %v", try.copies, err)
			}
			c.interrupt()
		}
	})
}

// TestStoredZerosMatchAHole: an encrypted backup has data where its image has zeros.
func TestStoredZerosMatchAHole(t *testing.T) {
	run(t, world.Options{Nodes: 1, Groups: 1}, func(t *testing.T, w *world.World) {
		p, layer := begin(w, object, image(1))
		d := must(p.OpenFill(w.Ctx, layer, state.OpenFill{Name: "vm", Identity: "blocks", Source: "/a"}, client.OpenOptions{}))
		must(vdi.NewStream(w.Ctx, d).WriteAt(blockOf(0), block))
		complete(t, w, p, layer, image(1))
	})
}

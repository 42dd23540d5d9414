package world

import (
	"bytes"
	"errors"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/crypt"
)

// The leader refuses what no front end may propose, also from a client on the wire.
func TestLeaderAdmitsCommands(t *testing.T) {
	Run(t, Options{Groups: 4}, func(t *testing.T, w *World) {
		w.Create("alpha", 1<<20)
		for _, cmd := range []*state.Command{
			{CreateVDI: &state.CreateVDI{Name: "nine", Size: 512, Copies: 9}},
			{CreateVDI: &state.CreateVDI{Name: state.RestoringName("nine"), Size: 512, Copies: 9}},
			{CloseVDI: &state.CloseVDI{Name: "alpha", Tag: "one", Also: []string{"alpha"}}},
			{AlterCopy: &state.AlterCopy{Name: "alpha", Copies: 9}},
			{AddPool: &state.AddPool{Copies: 9}},
		} {
			if r, err := w.Try(time.Minute, cmd); r.Code != state.Invalid {
				t.Errorf("%+v: %v", r, err)
			}
		}
		if m := w.Map(); len(m.Pools) != 1 || len(m.VDIs) != 1 {
			t.Errorf("there are %d pools and %d VDIs", len(m.Pools), len(m.VDIs))
		}
		w.Create("a b", 512) // only HTTP and the command line refuse spaces: see Map.AdmitName
	})
}

// Rules, backups and mirrors take snapshots at any time, which must not fail a person's command.
func TestCommandWaitsForASnapshot(t *testing.T) {
	Run(t, Options{Groups: 4}, func(t *testing.T, w *World) {
		w.Create("alpha", 64<<20)
		leader := w.Leader()
		for _, m := range w.Machines() {
			if m != leader {
				m.Pause() // its groups hold the snapshot up
				time.AfterFunc(time.Second, m.Resume)
				break
			}
		}
		a := leader.Admin()
		if _, err := a.Do(w.Ctx, state.Command{CloseVDI: &state.CloseVDI{Name: "alpha", Tag: "backup"}}); err != nil {
			t.Fatal(err)
		}
		if _, err := a.TakeSnapshot(w.Ctx, manage.SnapshotRequest{Name: "alpha", Tag: "mine"}); err != nil {
			t.Error(err)
		}
	})
}

// A deletion asks again if its list of snapshots has grown.
func TestDeletionMeetsANewSnapshot(t *testing.T) {
	Run(t, Options{Groups: 4}, func(t *testing.T, w *World) {
		w.Create("alpha", 1<<20)
		w.Snapshot("alpha", "early")
		var questions []string
		a := w.Machine(1).Admin().Observed(manage.Observer{Confirm: func(n manage.Notice) error {
			if questions = append(questions, n.Text); len(questions) == 1 {
				w.Snapshot("alpha", "late")
			}
			return nil
		}})
		if _, err := a.DeleteVDI(w.Ctx, manage.DeleteRequest{Name: "alpha", WithSnapshots: true}); err != nil {
			t.Fatal(err)
		}
		if len(questions) != 2 || !strings.Contains(questions[1], "alpha:late") {
			t.Errorf("it asked %q", questions)
		}
		if m := w.Map(); m.Working("alpha") != nil || len(m.Snapshots("alpha")) != 0 {
			t.Error("the VDI or a snapshot remains")
		}
	})
}

// A rule that would delete snapshots needs a confirmation, and a longer one needs none.
func TestShorterRuleAsks(t *testing.T) {
	Run(t, Options{Nodes: 1, Groups: 1}, func(t *testing.T, w *World) {
		w.Create("alpha", 1<<20)
		w.setRule("alpha", "24 hourly", "")
		w.Until(2*time.Hour, "the rule has two snapshots", func() bool { time.Sleep(time.Minute); return len(w.Map().Snapshots("alpha")) == 2 })
		no := errors.New("no")
		a := w.Machine(0).Admin().Observed(manage.Observer{Confirm: func(manage.Notice) error { return no }})
		for rule, want := range map[string]error{"1 hourly": no, "48 hourly": nil} {
			_, err := a.ConfigureVDI(w.Ctx, manage.SettingsRequest{Name: "alpha", Settings: map[string]string{"snapshots": rule}})
			if !errors.Is(err, want) {
				t.Errorf("%s: %v, not %v", rule, err, want)
			}
		}
		if rule := w.Map().Working("alpha").Settings["snapshots"]; rule != "48 hourly" {
			t.Errorf("the rule is %q", rule)
		}
	})
}

// A node preallocates, copies and shrinks for a caller that has only HTTP.
func TestNodeMovesData(t *testing.T) {
	openAndSecure(t, Options{Groups: 4}, func(t *testing.T, w *World) {
		const size = 6 << 20
		var steps, questions int
		answer := errors.New("no")
		a := w.Machine(1).Admin().Observed(manage.Observer{
			Progress: func(manage.Step) { steps++ },
			Confirm:  func(manage.Notice) error { questions++; return answer },
		})
		if _, err := a.CreateVDI(w.Ctx, manage.CreateRequest{Name: "alpha", Size: size, Prealloc: true}); err != nil || steps == 0 {
			t.Fatalf("preallocate: %v, after %d steps", err, steps)
		}
		w.Until(time.Minute, "it has its space", func() bool {
			v, err := a.GetVDI(w.Ctx, manage.VDIRequest{Name: "alpha"})
			return err == nil && v.Used != nil && *v.Used == size
		})

		want := bytes.Repeat([]byte("sheep!"), 1<<20)
		guest := w.Machine(1).Disk("alpha")
		if _, err := guest.Stream.WriteAt(want, 0); err != nil {
			t.Fatal(err)
		}
		if _, err := a.TakeSnapshot(w.Ctx, manage.SnapshotRequest{Name: "alpha", Tag: "one"}); err != nil {
			t.Fatal(err)
		}
		if v, err := a.CreateVDI(w.Ctx, manage.CreateRequest{Name: "beta", From: "alpha:one", FullCopy: true}); err != nil || v.From != "" {
			t.Fatalf("the copy is %+v: %v", v, err)
		}
		copied := w.Machine(0).Disk("beta")
		copied.Holds(want, 0, "after the copy")
		copied.Close()

		shrink := manage.ShrinkRequest{Name: "alpha", Size: 1 << 20}
		if _, err := a.ShrinkVDI(w.Ctx, shrink); !errors.Is(err, syscall.EBUSY) {
			t.Errorf("shrink under a guest: %v", err)
		}
		guest.Close()
		if _, err := a.ShrinkVDI(w.Ctx, shrink); err != answer || w.Map().Working("alpha").Size != size {
			t.Errorf("shrink without confirmation: %v", err)
		}
		answer = nil
		if v, err := a.ShrinkVDI(w.Ctx, shrink); err != nil || v.Size != shrink.Size || questions != 2 {
			t.Fatalf("shrink gives %+v after %d questions: %v", v, questions, err)
		}
		if _, err := a.ResizeVDI(w.Ctx, manage.ResizeRequest{Name: "alpha", Size: size}); err != nil {
			t.Fatal(err)
		}
		clear(want[shrink.Size:])
		guest = w.Machine(1).Disk("alpha")
		defer guest.Close()
		guest.Holds(want, 0, "after shrinking and growing")
	})
}

// A node takes a wrapped data key, and refuses all work that needs the key itself.
func TestNodeTakesNoKeys(t *testing.T) {
	Run(t, Options{Groups: 4}, func(t *testing.T, w *World) {
		a := w.Machine(1).Admin()
		key, err := crypt.ParseKey(bytes.Repeat([]byte("0123456789abcdef"), 4))
		if err != nil {
			t.Fatal(err)
		}
		create := manage.CreateRequest{Name: "alpha", Size: 1 << 20, Encryption: key.Wrap(crypt.NewDataKey())}
		var v manage.VDI
		if err := a.Call(w.Ctx, http.MethodPost, "/v1/vdis", create, &v); err != nil || v.Encryption.Key != key.String() {
			t.Fatalf("%+v: %v", v, err)
		}
		w.Snapshot("alpha", "one")
		create.Name, create.Prealloc = "beta", true
		_, prealloc := a.CreateVDI(w.Ctx, create)
		_, copying := a.CreateVDI(w.Ctx, manage.CreateRequest{Name: "beta", From: "alpha:one", FullCopy: true})
		_, shrink := a.ShrinkVDI(w.Ctx, manage.ShrinkRequest{Name: "alpha", Size: 4096})
		for _, err := range []error{prealloc, copying, shrink} {
			if manage.ReasonOf(err) != manage.NeedsKey {
				t.Errorf("got %v, want a refusal for the key", err)
			}
		}
		if n := len(w.Map().VDIs); n != 2 {
			t.Errorf("there are %d VDIs", n)
		}
	})
}

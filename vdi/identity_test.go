package vdi_test

import (
	"errors"
	"io/fs"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi"
)

// twins runs f with the VDIs a and b, which share an identity. They have 1 and 2 MiB, and a
// snapshot "old".
func twins(t *testing.T, f func(w writersWorld)) {
	for _, kind := range []string{"unrelated", "clones"} {
		t.Run(kind, func(t *testing.T) {
			world.Run(t, world.Options{Nodes: 1, Groups: 2}, func(t *testing.T, w *world.World) {
				w.Create("image", 1<<20)
				w.Snapshot("image", "base")
				for _, name := range []string{"a", "b"} {
					if kind == "clones" {
						w.Propose(&state.Command{CloneVDI: &state.CloneVDI{Name: "image", Snap: "base", New: name}})
					} else {
						w.Create(name, 1<<20)
					}
				}
				w.Propose(&state.Command{ResizeVDI: &state.ResizeVDI{Name: "b", Size: 2 << 20}})
				w.ShareIdentity("a", "b")
				w.Snapshot("a", "old", "b")
				f(writersWorld{w, t})
			})
		})
	}
}

// do waits until a command has had all its effects.
func (w writersWorld) do(cmd state.Command) {
	w.t.Helper()
	w.Propose(&cmd)
	w.Pass(time.Minute)
}

func (w writersWorld) rename(name, to string) {
	w.t.Helper()
	w.do(state.Command{RenameVDI: &state.RenameVDI{Name: name, New: to}})
}

// serves expects the export of a backend to have a size, or with 0 to be gone.
func (w writersWorld) serves(b *vdi.Backend, size uint64) {
	w.t.Helper()
	if info, err := b.Info(w.Ctx, ""); info.Size != size || errors.Is(err, fs.ErrNotExist) != (size == 0) {
		w.t.Errorf("it serves %s with %d bytes, and should have %d: %v", b.Current(), info.Size, size, err)
	}
}

func TestWritersOfVDIsWithOneIdentity(t *testing.T) {
	twins(t, func(w writersWorld) {
		guests := map[string]*world.NBD{"a": w.attach("first", "a"), "b": w.attach("second", "b")}
		for name, g := range guests {
			data := append([]byte(name), make([]byte, 4095)...)
			if err := g.Do(&client.Op{Kind: wire.KindWrite, Len: 4096, Data: data, FUA: true}); err != nil {
				w.t.Errorf("the guest of %s: %v", name, err)
			}
		}
		reader := w.Program("reader")
		for name := range guests {
			d, err := w.TryOpenWith(reader.Client, name, client.OpenOptions{ReadOnly: true})
			if err != nil {
				w.t.Fatal(err)
			}
			got := make([]byte, 1)
			if _, err := d.ReadAt(got, 0); err != nil || string(got) != name {
				w.t.Errorf("%s has %q: %v", name, got, err)
			}
			d.Close()
		}

		// Each still has one writer, also after the two have swapped their names.
		w.Snapshot("a", "new", "b")
		w.rename("a", "c")
		w.rename("b", "a")
		w.rename("c", "b")
		for was, name := range map[string]string{"a": "b", "b": "a"} {
			second := w.attach("twice", name)
			w.refused(second, wire.KindWrite, 10*time.Second)
			guests[was].Close()
			second.Close()
			w.Pass(time.Second)
			w.changes(w.attach("next", name))
		}
	})
}

func TestOnlyOneOfVDIsWithOneIdentity(t *testing.T) {
	for story, change := range map[string]func(w writersWorld, b *vdi.Backend, device bool){
		"rename": func(w writersWorld, b *vdi.Backend, _ bool) {
			w.Snapshot("a", "new", "b")
			w.do(state.Command{DeleteVDI: &state.DeleteVDI{Name: "b", Snap: "new"}})
			w.rename("b", "c")
			w.serves(b, 2<<20)
			w.rename("a", "b")
			w.serves(b, 2<<20)
		},
		"rollback": func(w writersWorld, b *vdi.Backend, device bool) {
			w.do(state.Command{Rollback: &state.Rollback{Name: "b", Snap: "old"}})
			w.Snapshot("a", "new")
			w.serves(b, 2<<20)
			if w.rename("b", "c"); !device {
				w.serves(b, 2<<20)
			}
		},
		"delete": func(w writersWorld, b *vdi.Backend, _ bool) {
			w.do(state.Command{DeleteVDI: &state.DeleteVDI{Name: "b", Snapshots: w.Map().Index, Force: true}})
			w.serves(b, 0)
			w.Snapshot("a", "new")
			w.Pass(time.Second)
			w.serves(b, 0)
		},
	} {
		for way, device := range map[string]bool{"socket": false, "device": true} {
			t.Run(story+" "+way, func(t *testing.T) {
				twins(t, func(w writersWorld) {
					w.Pass(time.Second)
					o := vdi.BackendOptions{Only: "b"}
					if device {
						o.Identity = w.Map().Working("b").Identity()
					}
					change(w, vdi.NewBackend(w.Machine(0).Gateway(), o), device)
				})
			})
		}
	}
}

// After a snapshot of several VDIs, their next snapshots share an identity.
func TestOnlyOneOfSnapshotsWithOneIdentity(t *testing.T) {
	world.Run(t, world.Options{Nodes: 1, Groups: 2}, func(t *testing.T, base *world.World) {
		w := writersWorld{base, t}
		w.Create("a", 1<<20)
		w.Create("b", 2<<20)
		w.Snapshot("a", "first", "b")
		w.Snapshot("a", "second", "b")
		w.Pass(time.Second)
		only := func(export string) *vdi.Backend {
			return vdi.NewBackend(w.Machine(0).Gateway(), vdi.BackendOptions{Only: export})
		}
		a, b := only("a:second"), only("b:second")
		w.rename("a", "c")
		w.rename("b", "d")
		w.serves(a, 1<<20)
		w.serves(b, 2<<20)
		w.do(state.Command{DeleteVDI: &state.DeleteVDI{Name: "d", Snap: "second"}})
		w.serves(b, 0)
	})
}

// A node makes the Backend for a device by the name that sheep-nbd saw last.
func TestOnlyFindsAnIdentityThatWasRenamedBefore(t *testing.T) {
	world.Run(t, world.Options{Nodes: 1, Groups: 2}, func(t *testing.T, base *world.World) {
		w := writersWorld{base, t}
		w.Create("a", 1<<20)
		w.Create("b", 2<<20)
		o := vdi.BackendOptions{Only: "a", Identity: w.Map().Working("a").Identity()}
		w.rename("a", "c")
		w.serves(vdi.NewBackend(w.Machine(0).Gateway(), o), 1<<20)
		w.rename("b", "a")
		w.serves(vdi.NewBackend(w.Machine(0).Gateway(), o), 1<<20)
	})
}

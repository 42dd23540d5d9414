package image

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
	"github.com/sheepdog-go/sheepdog/vdi"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

const (
	openTimeout = 15 * time.Second
	// provisionBytes is how much of a preallocated VDI is written at a time.
	provisionBytes = 64 << 20
)

// Mover is the manage.DataMover of a program that reads and writes VDIs itself.
type Mover struct {
	// Connect calls f with a client that nothing else uses, and closes it afterwards.
	Connect func(ctx context.Context, f func(*client.Client) error) error
	// Keys unlock the VDI that shrinks or is copied. NewKeys unlock the VDI that is created. Each
	// may be nil.
	Keys, NewKeys client.Keys
}

var errNoKey = manage.Refuse(fs.ErrInvalid, manage.NeedsKey, "this needs the key of an encrypted VDI")

// Fill implements manage.DataMover.
func (mv *Mover) Fill(ctx context.Context, m *manage.Manager, r manage.CreateRequest) error {
	if r.Encryption != nil && mv.NewKeys == nil {
		return errNoKey
	}
	report := func(phase string, done, total uint64) {
		if m.Observer.Progress != nil {
			m.Observer.Progress(manage.Step{What: phase, Done: int64(done), Total: int64(total), Bytes: true})
		}
	}
	return mv.Connect(ctx, func(cl *client.Client) error {
		d := &staging.Disk{Cluster: staging.On(cl, m.Cluster.Propose), Name: r.Name, Class: r.Class, Code: r.Coding(), Encryption: r.Encryption, Keys: mv.NewKeys}
		if !r.FullCopy {
			return d.Make(ctx, r.Size, r.Copies, func(ctx context.Context, to *client.Disk) error { return provision(ctx, to, report) })
		}
		name, snap := vdi.SplitName(r.From)
		return mv.open(ctx, cl, name, snap, func(from *client.Disk) error {
			m := cl.Map()
			v := m.VDI(from.Vid())
			if v.Encryption != nil && r.Encryption == nil {
				return manage.Malformed("the copy of an encrypted VDI must be encrypted")
			}
			if d.Class == "" {
				d.Class = cmp.Or(m.Destination(v).Class, state.AnyClass)
			}
			like := m.Destination(v).Layout()
			d.Code = like.Request()
			return d.Make(ctx, from.Size(), like.Copies, func(ctx context.Context, to *client.Disk) error {
				return VDI(ctx, from).copyData(ctx, blank{vdi.NewStream(ctx, to)}, report)
			})
		})
	})
}

func provision(ctx context.Context, d *client.Disk, report Report) error {
	stream, size := vdi.NewStream(ctx, d), d.Size()
	return inParallel(ctx, func(ctx context.Context, run func(func() error)) error {
		for off := uint64(0); off < size && ctx.Err() == nil; off += provisionBytes {
			run(func() error { return stream.Provision(int64(off), int64(min(provisionBytes, size-off))) })
			report("writing zeros", off, size)
		}
		return nil
	})
}

// Shrink implements manage.DataMover. No other client can write the VDI while the question is open.
func (mv *Mover) Shrink(ctx context.Context, m *manage.Manager, r manage.ShrinkRequest) error {
	return mv.Connect(ctx, func(cl *client.Client) error {
		return mv.open(ctx, cl, r.Name, "", func(d *client.Disk) error {
			if err := m.CheckPreconditions(ctx, r.Name); err != nil {
				return err
			}
			if r.Size >= d.Size() {
				return manage.Refuse(state.ErrStale, "", "the VDI was resized a moment ago: try again")
			}
			var data int64
			err := vdi.NewStream(ctx, d).EachDataIn(int64(r.Size), int64(d.Size()), func(_, n int64) error {
				data += n
				return nil
			})
			if confirm := m.Observer.Confirm; err == nil && confirm != nil {
				err = confirm(manage.Notice{Text: shrinkQuestion(r, d.Size(), uint64(data), len(cl.Map().Snapshots(r.Name)))})
			}
			if err == nil { // the question may have been open for long
				err = m.CheckPreconditions(ctx, r.Name)
			}
			if err != nil {
				return err
			}
			return vdi.Shrink(ctx, d, r.Size, func(ctx context.Context, cmd *state.Command) (state.Result, error) {
				return m.Unconditional().Do(ctx, *cmd) // its session says which VDI is meant
			})
		})
	})
}

// shrinkQuestion states both sizes, and what becomes of the data beyond the new end.
func shrinkQuestion(r manage.ShrinkRequest, size, data uint64, snapshots int) string {
	from, to := units.Human(size), units.Human(r.Size)
	if from == to {
		from, to = fmt.Sprint(size, " bytes"), fmt.Sprint(r.Size, " bytes")
	}
	text := fmt.Sprintf("This shrinks VDI %s from %s to %s. The part that is cut off holds ", r.Name, from, to)
	switch {
	case data == 0:
		return text + "no data, but a partition or a file system that reaches into it breaks."
	case snapshots == 0:
		return text + units.Human(data) + " of data. The VDI has no snapshot, so this data is lost: the trash does not keep it."
	}
	return text + units.Human(data) + " of data. Snapshots keep what they hold, but later writes there are lost: the trash does not keep them."
}

// open opens a snapshot for reading, or a VDI for writing.
func (mv *Mover) open(ctx context.Context, cl *client.Client, name, snap string, f func(*client.Disk) error) error {
	if v, _, err := cl.Lookup(ctx, name, snap); err == nil && v.Encryption != nil && mv.Keys == nil {
		return errNoKey
	}
	return WithVDI(ctx, cl, name, snap, client.OpenOptions{ReadOnly: snap != "", Keys: mv.Keys}, func(d *client.Disk, _ client.Keys) error { return f(d) })
}

// WithVDI opens a VDI or a snapshot for the duration of f. The keys that f gets open it again
// without running a key command; they are nil if it is not encrypted.
func WithVDI(ctx context.Context, cl *client.Client, name, snap string, o client.OpenOptions, f func(*client.Disk, client.Keys) error) error {
	v, _, err := cl.Lookup(ctx, name, snap)
	if err == nil {
		o.Keys, err = cl.Unlock(ctx, v, o.Keys) // without a time limit: a key command may ask the user
	}
	var d *client.Disk
	if err == nil {
		opening, cancel := context.WithTimeout(ctx, openTimeout)
		defer cancel()
		d, err = cl.Open(opening, name, snap, o)
	}
	if err != nil {
		return fmt.Errorf("open VDI %s: %w", name, err)
	}
	return cmp.Or(f(d, o.Keys), staging.Close(ctx, d))
}

package fill

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"syscall"

	"golang.org/x/sync/errgroup"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/vdi"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

// Resume is Add for a source of OpenDisk and a fill that an earlier command began. It fails with
// state.ErrWrong unless the source has that command's data (F4).
//
// A copy of the source has the same samples, but so may a disk that was modified elsewhere. So if
// anything else differs, Resume first compares all that the fill has with the source. After that
// the VDI is as if it had been imported from this source alone. report is told how far that is.
func (f *Filler) Resume(layer *state.VDI, src *Source, report func(done, total uint64), ended func(error)) error {
	accepted := *src
	accepted.Identity = layer.Fill.Identity
	switch likenessOf(layer.Fill, src) {
	case different:
		return otherData(layer, "")
	case doubtful:
		return f.addCompared(layer, &accepted, report, ended)
	}
	return f.Add(layer, covering(layer, &accepted), ended)
}

// Substitute is Resume for the fill of a restore whose backup is lost or damaged. Nothing tells
// what the missing data was, so the caller vouches that the source has the backup's data. It is
// compared with all that the fill has, and the fill becomes that of an import.
func (f *Filler) Substitute(layer *state.VDI, src *Source, report func(done, total uint64), ended func(error)) error {
	if err := checkSubstitute(f.cluster.Client.Map(), layer, src); err != nil {
		return err
	}
	accepted := *src
	accepted.replaces = layer.Fill.Identity
	return f.addCompared(layer, &accepted, report, ended)
}

func checkSubstitute(m *state.Map, layer *state.VDI, src *Source) error {
	id, _ := parseIdentity(src.Identity)
	size, _ := state.RoundSize(id.size)
	switch {
	case len(m.FillsUnder(layer)) > 1:
		return fmt.Errorf("it is a clone of %s, which lacks data too: complete that first", m.FillsUnder(layer)[1].Address())
	case size != layer.Size:
		return otherData(layer, fmt.Sprintf(": it has %d bytes instead of %d", size, layer.Size))
	}
	return nil
}

func otherData(layer *state.VDI, detail string) error {
	return &state.Error{Code: state.Wrong, Text: fmt.Sprintf("it was begun from %s, and this source has other data%s", layer.Fill.Source, detail)}
}

// covering has a whole disk fill a clone: its holes have to hide the parent's blocks.
func covering(layer *state.VDI, src *Source) *Source {
	if layer.Parent != 0 {
		src.Data = state.Ranges{{0, (layer.Size + client.ObjectSize - 1) / client.ObjectSize}}
	}
	return src
}

// addCompared is Add, if the source has all that the fill has.
func (f *Filler) addCompared(layer *state.VDI, src *Source, report func(done, total uint64), ended func(error)) error {
	if f.o.Warn != nil {
		f.o.Warn(fmt.Sprintf("%s may differ from the source as it was at first, so it is compared with the data that has been copied; "+
			"requests for missing data wait meanwhile", src.Name))
	}
	d, err := seize(f.ctx, f.cluster, layer, layer.Fill.Options, src.Open, "a source is being compared with the data that has been copied")
	if err != nil {
		return err
	}
	defer staging.Close(f.ctx, d) // after Add, so that no other filler gets in between
	if err := compare(f.ctx, d, f.cluster.Client.Map().VDI(layer.Vid), src, report); errors.Is(err, errDiffers) {
		return otherData(layer, ": "+err.Error())
	} else if err != nil {
		return err
	}
	return f.Add(layer, covering(layer, src), ended)
}

// SetOptions changes the options of the command that continues a fill. A running filler goes on.
func SetOptions(ctx context.Context, c staging.Cluster, layer *state.VDI, options []string) error {
	d, err := seize(ctx, c, layer, options, client.OpenOptions{Ciphertext: true}, "")
	if err != nil {
		return err
	}
	return staging.Close(ctx, d)
}

// seize opens a fill without a source. The fill keeps the name of its own, and its lost objects.
func seize(ctx context.Context, c staging.Cluster, layer *state.VDI, options []string, o client.OpenOptions, problem string) (*client.Disk, error) {
	was := layer.Fill
	d, err := c.Client.OpenFill(ctx, layer, state.OpenFill{Name: layer.Name, Identity: was.Identity, Source: was.Source, Options: options}, o)
	if err != nil {
		return nil, err
	}
	cmd := &state.AdvanceFill{Sess: d.Session(), Problem: problem}
	if v := c.Client.Map().VDI(layer.Vid); v != nil && v.Fill != nil {
		cmd.Lost = was.Lost.Without(was.Lost.Without(v.Fill.Pending))
	}
	if _, err := c.Do(ctx, state.Command{AdvanceFill: cmd}); err != nil {
		return nil, errors.Join(err, staging.Close(ctx, d))
	}
	return d, nil
}

var errDiffers = errors.New("it differs")

// compare reads the objects that a fill has, and the same ones of a source.
func compare(ctx context.Context, d *client.Disk, layer *state.VDI, src *Source, report func(done, total uint64)) error {
	if layer == nil || layer.Fill == nil {
		return ErrDeleted
	}
	todo := append(state.Ranges{}, src.Data...)
	err := vdi.NewStream(ctx, d).EachData(func(off, n int64) error {
		todo.Add(uint64(off)/client.ObjectSize, uint64(off+n+client.ObjectSize-1)/client.ObjectSize)
		return nil
	})
	if err != nil {
		return err
	}
	running, each := errgroup.WithContext(ctx)
	running.SetLimit(wantedMax)
	done, total := uint64(0), todo.Without(layer.Fill.Pending).Count()*client.ObjectSize
	for _, x := range todo {
		for object := x[0]; object < x[1] && each.Err() == nil; object++ {
			pending := layer.Fill.Pending.Has(uint32(object))
			running.Go(func() error { return compareObject(each, d, src, uint32(object), pending) })
			if !pending {
				done += client.ObjectSize
				report(done, total)
			}
		}
	}
	if err := running.Wait(); err != nil {
		return err
	}
	return context.Cause(ctx)
}

// compareObject also compares a pending object if the fill has it: its report may be outstanding.
func compareObject(ctx context.Context, d *client.Disk, src *Source, object uint32, pending bool) error {
	begin := uint64(object) * client.ObjectSize
	var stored []byte
	for _, n := range []uint64{client.BlockSize, client.ObjectSize} {
		stored = make([]byte, n)
		if err := do(ctx, d, []*client.Op{{Kind: wire.KindRead, Off: begin, Len: n, Data: stored}}); pending && errors.Is(err, syscall.EIO) && d.Err() == nil {
			return nil
		} else if err != nil {
			return err
		}
	}
	data, err := src.Read(ctx, object)
	partly, salvaged := errors.AsType[*unreadable](err)
	if err != nil && !salvaged {
		return err
	}
	for at := 0; at < client.ObjectSize; at += client.BlockSize {
		if (!salvaged || !partly.Blocks[at/client.BlockSize]) && !bytes.Equal(data[at:][:client.BlockSize], stored[at:][:client.BlockSize]) {
			return fmt.Errorf("%w at byte %d", errDiffers, begin+uint64(at))
		}
	}
	return nil
}

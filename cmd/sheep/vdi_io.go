package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"os"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/cli/nodes"
	"github.com/sheepdog-go/sheepdog/internal/units"
	"github.com/sheepdog-go/sheepdog/nbd"
	"github.com/sheepdog-go/sheepdog/vdi"
	"github.com/sheepdog-go/sheepdog/vdi/image"
)

const (
	chunkBytes     = 1 << 20
	connectTimeout = 15 * time.Second
	closeTimeout   = 15 * time.Second
)

// rangeArguments reads [OFFSET [LENGTH]]. Without a length, whole is true.
func rangeArguments(c *cli.Context) (offset, length uint64, whole bool, err error) {
	if c.NArg() > 1 {
		if offset, err = units.ParseSize(c.Args().Get(1)); err != nil {
			return 0, 0, false, usagef("Offset: %v", err)
		}
	}
	if c.NArg() > 2 {
		if length, err = units.ParseSize(c.Args().Get(2)); err != nil {
			return 0, 0, false, usagef("Length: %v", err)
		}
	}
	return offset, length, c.NArg() < 3, nil
}

// proposer has the cluster agree on a command.
type proposer = func(ctx context.Context, cmd *state.Command) (state.Result, error)

// retainBytesMax bounds the memory for writes that are not flushed yet. Commands write in long
// rows, and are as quick with little of it.
const retainBytesMax = 16 << 20

// withClient is a client of the cluster of its own: data does not go through the node that is asked
// for the map.
func (s *shell) withClient(c *cli.Context, f func(ctx context.Context, cl *client.Client, propose proposer) error) error {
	addr, err := address(c)
	if err != nil {
		return err
	}
	token, err := nodes.Token()
	if err != nil {
		return err
	}
	node := manage.NewClientOn(commandNetwork(token), addr)
	defer node.Close()
	defer s.waits.Await(nodeWaits(node, false))()
	return clientAt(c.Context, addr, token, f)
}

// commandNetwork carries the commands that read or write VDIs. Tests put a simulated one here.
var commandNetwork = nodes.CommandNetwork

// clientAt is a client of the cluster that a node belongs to. token may be nil.
func clientAt(ctx context.Context, addr string, token *access.Token, f func(ctx context.Context, cl *client.Client, propose proposer) error) error {
	host, _ := os.Hostname()
	id := nodes.ClientID("sheep", token)
	log := slog.New(slog.DiscardHandler)
	wait, cancel := context.WithTimeoutCause(ctx, connectTimeout, fmt.Errorf("gave up after %s", connectTimeout))
	defer cancel()
	network := commandNetwork(token)
	w, err := client.Watch(wait, client.WatchConfig{Nodes: []string{addr}, Net: network, ID: id, Logger: log})
	if errors.Is(err, os.ErrPermission) {
		return err
	}
	if err != nil {
		return systemf("%w", err)
	}
	defer w.Close()
	cl, err := client.New(client.Config{Maps: w, Net: network, Propose: w.Propose, Latest: w.Latest, ID: id,
		Owner: fmt.Sprintf("sheep %d on %s", os.Getpid(), host), RetainBytesMax: retainBytesMax, Logger: log,
		Place: client.ThisMachine(nodes.Zone())})
	if err != nil {
		return err
	}
	defer cl.Close()
	return f(ctx, cl, w.Propose)
}

// withDisk opens a VDI. f also gets it as a source for copies.
func (s *shell) withDisk(c *cli.Context, what, name, snap string, readOnly bool, f func(*client.Client, *client.Disk, *image.Source) error) error {
	v, err := s.find(c, name, snap)
	if err != nil {
		return err
	}
	keys, err := keysFor(c, v, !readOnly)
	if err == nil {
		err = s.withClient(c, func(ctx context.Context, cl *client.Client, _ proposer) error {
			return image.WithVDI(ctx, cl, name, snap, client.OpenOptions{ReadOnly: readOnly, Keys: keys}, func(d *client.Disk, keys client.Keys) error {
				source := image.VDI(ctx, d)
				source.Backend = func() nbd.Backend {
					return vdi.NewBackend(cl, vdi.BackendOptions{Only: strings.TrimSuffix(name+":"+snap, ":"), ReadOnly: true, Keys: keys})
				}
				return f(cl, d, source)
			})
		})
	}
	return wrapFailure(what, err)
}

// find looks a VDI up by HTTP, which fails faster and more clearly than a client of the cluster.
func (s *shell) find(c *cli.Context, name, snap string) (v *state.VDI, err error) {
	err = s.manage(c, "", func(ctx context.Context, m *manage.Client) (err error) {
		_, v, err = m.Find(ctx, name, snap)
		return err
	})
	return v, err
}

func (s *shell) vdiReadCommand() *command {
	return &command{Command: cli.Command{Name: "read", Usage: "copy a VDI's bytes to stdout", ArgsUsage: "NAME [OFFSET [LENGTH]]", Flags: withKey(snapshotFlag, atFlag),
		Action: s.vdiRead},
		Topic: "Data in and out", Args: []argument{snapshotArg, optional(offsetArg), optional(lengthArg)}, Values: values{"snapshot": cmdline.Snapshots},
		Examples: []string{"sheep vdi read vm1 0 512 | od -c"}}
}

func (s *shell) vdiRead(c *cli.Context) error {
	offset, length, whole, err := rangeArguments(c)
	if err != nil {
		return err
	}
	name := c.Args().First()
	snap, err := s.chosenSnapshot(c, name, c.String("snapshot"))
	if err != nil {
		return err
	}
	return s.withDisk(c, "Failed to read VDI "+name, name, snap, true, func(cl *client.Client, d *client.Disk, from *image.Source) error {
		if offset >= from.Size {
			return fmt.Errorf("offset %d is past its end at %d", offset, from.Size)
		}
		if whole || length > from.Size-offset {
			length = from.Size - offset
		}
		if length > chunkBytes && !s.dog { // less is a look at the disk, not a copy of it
			defer s.watchWriters(c, cl, d, c.Args().Tail()...)()
		}
		bar := s.dataProgress("reading", s.stdout)
		defer bar.end()
		if err := from.WriteRange(c.Context, s.out, offset, length, func(_ string, done, total uint64) { bar.set(int64(done), int64(total)) }); err != nil {
			return err
		}
		return s.syncOutput()
	})
}

func (s *shell) vdiWriteCommand() *command {
	return &command{Command: cli.Command{Name: "write", Usage: "copy stdin to a VDI", ArgsUsage: "NAME [OFFSET [LENGTH]]", Flags: withKey(), Action: s.vdiWrite},
		Topic: "Data in and out", Args: []argument{vdiArg, optional(offsetArg), optional(lengthArg)}, Examples: []string{"sheep vdi write vm1 <disk.img"}}
}

func (s *shell) vdiWrite(c *cli.Context) error {
	offset, length, whole, err := rangeArguments(c)
	if err != nil {
		return err
	}
	name := c.Args().First()
	return s.withDisk(c, "Failed to write VDI "+name, name, "", false, func(cl *client.Client, d *client.Disk, _ *image.Source) error {
		if s.dog && offset <= d.Size() { // the original stops at the end
			length = min(length, d.Size()-offset)
		}
		size, wanted := d.Size(), length
		if offset > size || length > size-offset {
			return fmt.Errorf("offset %d and length %d are past its end at %d", offset, length, size)
		}
		if whole {
			length, wanted = size-offset, math.MaxUint64
		}
		if f, ok := s.in.(*os.File); ok && !s.dog {
			s.warn(image.InUse(f))
		}
		in, to, bars := image.Interruptible(c.Context, s.input(), wanted), vdi.NewStream(c.Context, d), bars{s: s}
		defer bars.end()
		first := &firstBlock{Sink: to}
		written, err := image.Write(c.Context, first, in, offset, length, bars.report)
		if offset == 0 && !s.dog {
			s.doubtImage(c, cl.Map().VDI(d.Vid()), first.bytes, written, whole && err == nil && written < length)
		}
		if end := offset + written; s.dog && err == nil && !whole && written < length {
			// The original pads short input, but only within the object in which it ends.
			zeros := make([]byte, min(length-written, objectBytes-end%objectBytes))
			_, err = image.Write(c.Context, to, bytes.NewReader(zeros), end, uint64(len(zeros)), bars.report)
		}
		if err = cmp.Or(err, to.Flush()); err != nil || s.dog {
			return err
		}
		if !whole && written < length {
			return fmt.Errorf("stdin ended after %d of %d bytes", written, length)
		}
		if whole && written == length {
			if n, _ := io.ReadFull(in, make([]byte, 1)); n > 0 {
				return fmt.Errorf("stdin has more than fits: the VDI ends after %d bytes", size)
			}
		}
		return nil
	})
}

// firstBlock keeps what is written to the beginning of a disk.
type firstBlock struct {
	image.Sink
	bytes []byte
}

func (f *firstBlock) WriteAt(p []byte, off int64) (int, error) {
	if off == 0 {
		f.bytes = bytes.Clone(p[:min(len(p), client.BlockSize)])
	}
	return f.Sink.WriteAt(p, off)
}

// doubtImage warns if the bytes that `vdi write` has copied are not a complete raw disk.
func (s *shell) doubtImage(c *cli.Context, v *state.VDI, head []byte, written uint64, toEnd bool) {
	switch what, readable := image.Container(head[:min(len(head), image.HeadBytes)]); {
	case readable:
		encrypted := ""
		if v != nil && v.Encryption != nil {
			encrypted = "; give both the key, and the import --encrypt, to keep the data encrypted"
		}
		s.warn(accessOf(c).Direct(fmt.Errorf("stdin is %s, and was written as it is; to write the disk in it, give it to `sheep vdi import - NEW`, "+
			"and pipe `sheep vdi read NEW` to this command%s", what, encrypted)).Error())
	case what != "":
		s.warn(fmt.Sprintf("stdin is %s, and was written as it is", what))
	case toEnd && written > chunkBytes: // less may be a partition table alone
		s.warn(image.Shortfall(head, written))
	}
}

// dataProgress draws a bar, unless the data itself goes to the terminal; without a terminal it says
// nothing: stderr is for errors then.
func (s *shell) dataProgress(what string, data io.Writer) *progress {
	if !terminal(s.err) || terminal(data) {
		return &progress{silent: true, waits: s.waits}
	}
	return s.newProgress(what, true)
}

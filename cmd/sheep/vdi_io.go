package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/nodes"
	"github.com/sheepdog-go/sheepdog/internal/units"
	"github.com/sheepdog-go/sheepdog/vdi/image"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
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

// withDisk opens a VDI. f also gets the keys that open it again.
func (s *shell) withDisk(c *cli.Context, what, name, snap string, readOnly bool, f func(staging.Cluster, *client.Disk, client.Keys) error) error {
	v, err := s.find(c, name, snap)
	if err != nil {
		return err
	}
	keys, err := keysFor(c, v, !readOnly)
	if err == nil {
		err = s.withClient(c, func(ctx context.Context, cl *client.Client, propose proposer) error {
			return image.WithVDI(ctx, cl, name, snap, client.OpenOptions{ReadOnly: readOnly, Keys: keys}, func(d *client.Disk, keys client.Keys) error {
				return f(staging.On(cl, propose), d, keys)
			})
		})
	}
	return wrapFailure(what, explainMoment(c, err, name))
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
	return &command{Command: cli.Command{Name: "read", Usage: "copy a VDI's bytes to stdout", ArgsUsage: "NAME [OFFSET [LENGTH]]", Action: s.vdiRead,
		Flags: withKey(snapshotFlag, atFlag, forceFlagTo("take no snapshot of a VDI that is being written; the copy may mix data of different times"))},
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
	return s.withDisk(c, "Failed to read VDI "+name, name, snap, true, func(cluster staging.Cluster, d *client.Disk, keys client.Keys) error {
		read := func(ctx context.Context, from *image.Source) error {
			if offset >= from.Size {
				return fmt.Errorf("offset %d is past its end at %d", offset, from.Size)
			}
			if whole || length > from.Size-offset {
				length = from.Size - offset
			}
			bar := s.dataProgress("reading", s.stdout)
			defer bar.end()
			if err := from.WriteRange(ctx, s.out, offset, length, func(_ string, done, total uint64) { bar.set(int64(done), int64(total)) }); err != nil {
				return err
			}
			return s.syncOutput()
		}
		isLook := !whole && length <= chunkBytes && length < d.Size() // and not a copy of the disk
		if isLook || offset >= d.Size() || c.Bool("force") {
			return read(c.Context, image.VDI(c.Context, d))
		}
		return image.WithMoment(c.Context, cluster, d, keys, read)
	})
}

// dataProgress draws a bar, unless the data itself goes to the terminal; without a terminal it says
// nothing: stderr is for errors then.
func (s *shell) dataProgress(what string, data io.Writer) *progress {
	if !terminal(s.err) || terminal(data) {
		return &progress{silent: true, waits: s.waits}
	}
	return s.newProgress(what, true)
}

package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"os"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/cli/cliflags"
	"github.com/sheepdog-go/sheepdog/internal/cli/nodes"
	"github.com/sheepdog-go/sheepdog/internal/units"
	"github.com/sheepdog-go/sheepdog/vdi"
)

const (
	chunkBytes     = 1 << 20
	chunksInFlight = 4
	connectTimeout = 15 * time.Second
	closeTimeout   = 15 * time.Second
)

// span is the part of a VDI that a command is about.
type span struct{ offset, length uint64 }

// spanArguments reads [OFFSET [LENGTH]]; whole says that no length was given.
func spanArguments(c *cli.Context) (sp span, whole bool, err error) {
	if err := arguments(c, "NAME", "[OFFSET", "[LENGTH]]"); err != nil {
		return sp, false, err
	}
	if text := c.Args().Get(1); c.NArg() > 1 {
		if sp.offset, err = units.ParseSize(text); err != nil {
			return sp, false, usagef("Offset: %v", err)
		}
	}
	if c.NArg() < 3 {
		return sp, true, nil
	}
	if sp.length, err = units.ParseSize(c.Args().Get(2)); err != nil {
		return sp, false, usagef("Length: %v", err)
	}
	return sp, false, nil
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
	return clientAt(c.Context, addr, token, f)
}

// clientAt is a client of the cluster that a node belongs to. token may be nil.
func clientAt(ctx context.Context, addr string, token *access.Token, f func(ctx context.Context, cl *client.Client, propose proposer) error) error {
	host, _ := os.Hostname()
	id := nodes.ClientID("sheep", token)
	log := slog.New(slog.DiscardHandler)
	wait, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	network := nodes.Network(token, nodes.Home()...)
	w, err := client.Watch(wait, client.WatchConfig{Nodes: []string{addr}, Net: network, ID: id, Logger: log})
	if errors.Is(err, os.ErrPermission) {
		return err
	}
	if err != nil {
		return systemf("%w", err)
	}
	defer w.Close()
	cl, err := client.New(client.Config{Maps: w, Net: network, Propose: w.Propose, Latest: w.Latest, ID: id,
		Owner: fmt.Sprintf("sheep %d on %s", os.Getpid(), host), RetainBytesMax: retainBytesMax, Logger: log})
	if err != nil {
		return err
	}
	defer cl.Close()
	return f(ctx, cl, w.Propose)
}

// withDisk opens a VDI.
func (s *shell) withDisk(c *cli.Context, name, snap string, readOnly bool, f func(ctx context.Context, d *client.Disk) error) error {
	if err := s.reachable(c, name, snap); err != nil {
		return err
	}
	return s.withClient(c, func(ctx context.Context, cl *client.Client, _ proposer) error {
		return useDisk(c, cl, name, snap, readOnly, func(d *client.Disk) error { return f(ctx, d) })
	})
}

// useDisk opens a VDI by a client that there is.
func useDisk(c *cli.Context, cl *client.Client, name, snap string, readOnly bool, f func(d *client.Disk) error) (err error) {
	keys, err := unlock(c, cl, name, snap)
	if err == nil && keys == nil && !readOnly && cliflags.KeyGiven(c) {
		err = cliflags.ErrPlain
	}
	if err != nil {
		return fmt.Errorf("Failed to open VDI %s: %w", name, err)
	}
	ctx := c.Context
	wait, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	d, err := cl.Open(wait, name, snap, client.OpenOptions{ReadOnly: readOnly, Keys: keys})
	if err != nil {
		return fmt.Errorf("Failed to open VDI %s: %w", name, err)
	}
	defer func() {
		end, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
		defer cancel()
		if closed := d.Close(end); err == nil {
			err = closed
		}
	}()
	return f(d)
}

// reachable finds out with one short question whether there is a node and such a VDI, for a quick
// and clear answer.
func (s *shell) reachable(c *cli.Context, name, snap string) error {
	return s.ask(c, func(ctx context.Context, a *admin.Client) error {
		m, err := a.Family(ctx, name)
		if err != nil {
			return err
		}
		_, err = lookup(m, name, snap)
		return err
	})
}

func (s *shell) vdiRead(c *cli.Context) error {
	sp, whole, err := spanArguments(c)
	if err != nil {
		return err
	}
	return s.withDisk(c, c.Args().First(), c.String("snapshot"), true, func(ctx context.Context, d *client.Disk) error {
		size := d.Size()
		if sp.offset >= size {
			return fmt.Errorf("Failed to read VDI %s: offset %d is past its end at %d", d.Name(), sp.offset, size)
		}
		if whole || sp.length > size-sp.offset {
			sp.length = size - sp.offset
		}
		if err := s.emit(ctx, d, sp); err != nil {
			return fmt.Errorf("Failed to read VDI %s: %w", d.Name(), err)
		}
		return nil
	})
}

// emit writes a part of a disk to stdout.
func (s *shell) emit(ctx context.Context, d *client.Disk, sp span) error {
	bar := s.dataProgress("reading", s.stdout)
	defer bar.end()
	stream := vdi.NewStream(ctx, d)
	return inOrder(sp, func(off uint64, n int) ([]byte, error) {
		buf := make([]byte, n)
		_, err := stream.ReadAt(buf, int64(off))
		return buf, err
	}, func(off uint64, chunk []byte) error {
		bar.set(int64(off-sp.offset)+int64(len(chunk)), int64(sp.length))
		_, err := s.out.Write(chunk)
		return err
	})
}

// inOrder fetches the chunks of a span, some at a time, and hands them on in order.
func inOrder(sp span, fetch func(off uint64, n int) ([]byte, error), emit func(off uint64, chunk []byte) error) error {
	type result struct {
		off   uint64
		chunk []byte
		err   error
	}
	coming := make(chan chan result, chunksInFlight)
	stop := make(chan struct{})
	go func() {
		defer close(coming)
		for done := uint64(0); done < sp.length; {
			off, n := sp.offset+done, min(sp.length-done, chunkBytes-(sp.offset+done)%chunkBytes)
			done += n
			one := make(chan result, 1)
			select {
			case coming <- one:
			case <-stop:
				return
			}
			go func() {
				chunk, err := fetch(off, int(n))
				one <- result{off, chunk, err}
			}()
		}
	}()
	defer close(stop)
	for one := range coming {
		r := <-one
		if r.err != nil {
			return r.err
		}
		if err := emit(r.off, r.chunk); err != nil {
			return err
		}
	}
	return nil
}

func (s *shell) vdiWrite(c *cli.Context) error {
	sp, whole, err := spanArguments(c)
	if err != nil {
		return err
	}
	return s.withDisk(c, c.Args().First(), "", false, func(ctx context.Context, d *client.Disk) error {
		size := d.Size()
		if sp.offset > size || sp.length > size-sp.offset {
			return fmt.Errorf("Failed to write VDI %s: offset %d and length %d are past its end at %d", d.Name(), sp.offset, sp.length, size)
		}
		wanted := sp.length
		if whole {
			sp.length, wanted = size-sp.offset, math.MaxUint64
		}
		in := heed(ctx, s.in, wanted)
		bar := s.dataProgress("writing", nil)
		defer bar.end()
		stream := vdi.NewStream(ctx, d)
		written, err := pour(ctx, in, sp, stream, func(done uint64) { bar.set(int64(done), int64(sp.length)) })
		if flushed := stream.Flush(); err == nil {
			err = flushed
		}
		switch {
		case err != nil:
		case !whole && written < sp.length:
			err = fmt.Errorf("stdin ended after %d of %d bytes", written, sp.length)
		case whole && written == sp.length && !atEnd(in):
			err = fmt.Errorf("stdin has more than fits: the VDI ends after %d bytes", size)
		}
		if err != nil {
			return fmt.Errorf("Failed to write VDI %s: %w", d.Name(), err)
		}
		return nil
	})
}

// atEnd says whether in has nothing more to give.
func atEnd(in io.Reader) bool {
	_, err := bufio.NewReaderSize(in, 16).Peek(1)
	return err != nil
}

// dataProgress draws a bar, unless the data itself goes to the terminal; without a terminal it says
// nothing: stderr is for errors then.
func (s *shell) dataProgress(what string, data io.Writer) *progress {
	if !terminal(s.err) || terminal(data) {
		return &progress{silent: true}
	}
	return s.newProgress(what, true)
}

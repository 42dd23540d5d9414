package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

func (s *shell) nodeDiskCommand() *command {
	return &command{Command: cli.Command{Name: "disk", Usage: "manage the drives of a running node (of a stopped one: sheep disk)"}, Below: []*command{
		{Command: cli.Command{Name: "list", Usage: "list the drives of all nodes, with their latency and state", Flags: withAsk(), Action: s.nodeDiskList},
			Examples: []string{"sheep node disk list"}},
		{Command: cli.Command{Name: "add", Usage: "add a directory on the node's machine as a drive, or take a failed drive back", Action: s.nodeDiskAdd,
			Flags: withAsk(forceFlag,
				&cli.StringFlag{Name: "class", DefaultText: "detected", Usage: "give the drive this `CLASS`"})},
			Args: []argument{driveArg}, Examples: []string{"sheep node disk add /mnt/disk2 -a 10.0.0.2"}},
		s.nodeDiskClassCommand(),
		{Command: cli.Command{Name: "remove", Usage: "move a drive's data to the node's other drives, then remove the drive", Flags: withAsk(),
			Action: s.nodeDiskRemove},
			Args: []argument{driveArg}, Examples: []string{"sheep node disk remove /mnt/disk2 -a 10.0.0.2"}},
	}}
}

// diskState is a disk's state in words.
func diskState(d *manage.Disk) string {
	text := d.State
	switch {
	case d.State == "missing":
		return "missing: " + d.Fault
	case d.Fault != "":
		text = "failed: " + d.Fault
	case d.State == "removing":
		text = fmt.Sprintf("removing, %d of %d groups left", d.Groups, d.Total)
	case d.State == "near full" && d.Inodes >= 0 && d.Inodes < 1024:
		text = fmt.Sprintf("near full: %d inodes left", d.Inodes)
	case d.State == "full" && d.Inodes == 0:
		text = "full: no inodes left"
	}
	if d.Note != "" {
		text += " (" + d.Note + ")"
	}
	return text
}

// latencyWords is how long a drive takes for one call. An idle drive has no measurement.
func latencyWords(d time.Duration) string {
	switch ms := d.Seconds() * 1000; {
	case d == 0:
		return "-"
	case ms < 10:
		return fmt.Sprintf("%.2f ms", ms)
	default:
		return fmt.Sprintf("%.0f ms", ms)
	}
}

func (s *shell) nodeDiskList(c *cli.Context) error {
	nodes, err := request(s, c, "", (*manage.Client).Nodes)
	if err != nil {
		return err
	}
	type line struct {
		Node     uint32 `json:"node"`
		NodeName string `json:"nodeName,omitempty"`
		manage.Disk
	}
	t := output.NewTable(nodeColumn, output.Column{Title: "Directory", Width: 20}, output.Column{Title: "Id", Width: 36},
		output.Column{Title: "Class", Width: 5}, output.Column{Title: "Size", Width: 7, Right: true}, output.Column{Title: "Used", Width: 7, Right: true}, output.Column{Title: "Free", Width: 7, Right: true},
		output.Column{Title: "Groups", Width: 6, Right: true}, output.Right("Sync", 7), output.Right("Read", 7), output.Column{Title: "State"})
	lines := []line{}
	for _, n := range nodes {
		if n.Self == nil {
			s.inform(c, "node %s does not respond: %s\n", n.Ref(), n.Fault)
			continue
		}
		for _, d := range n.Self.Disks {
			lines = append(lines, line{uint32(n.ID), n.Name, d})
			t.Record(uint32(n.ID), d.Path, d.ID, d.Size, d.Used, d.Avail, d.Groups, d.State, d.Total)
			t.Row(n.Ref(), d.Path, d.ID, cmp.Or(d.Class, "-"), units.Human(d.Size), units.Human(d.Used), units.Human(d.Avail), fmt.Sprint(d.Groups),
				latencyWords(d.Latency.Sync), latencyWords(d.Latency.Read), diskState(&d))
		}
	}
	return t.Print(s.out, style(c), lines)
}

// failedTo completes a node's error, which begins with what the node was doing.
func failedTo(err error) error {
	if conn := new(manage.ConnError); errors.As(err, &conn) {
		return err
	}
	return fmt.Errorf("Failed to %w", err)
}

func (s *shell) nodeDiskAdd(c *cli.Context) error {
	dir, err := filepath.Abs(c.Args().First()) // the daemon has another working directory
	if err := cmp.Or(oneNode(c), err, checkClassOption(c)); err != nil {
		return err
	}
	doubt, err := request(s, c, "", func(m *manage.Client, ctx context.Context) (string, error) { return m.DiskDoubt(ctx, dir), nil })
	if err := cmp.Or(err, s.doubt(c, doubt)); err != nil {
		return err
	}
	if err := s.send(c, "", func(m *manage.Client, ctx context.Context) error { return m.AddDisk(ctx, dir) }); err != nil {
		return failedTo(err)
	}
	n, err := request(s, c, "", (*manage.Client).Node)
	if d := n.Drive(dir); err == nil && d != nil && c.IsSet("class") {
		d.Class = c.String("class")
		err = s.setDriveClass(c, d, d.Class)
	}
	switch d := n.Drive(dir); {
	case err != nil:
		return err
	case d != nil && style(c) == output.JSON:
		return output.Value(s.out, d)
	case d != nil && style(c) == output.Raw:
		return output.Fields(s.out, uint32(n.ID), d.Path, d.ID, d.Size, d.Used, d.Avail, d.Groups, d.State, d.Total)
	}
	size, _, _ := n.Self.Space()
	s.inform(c, "%s is now a drive of node %s, also after a restart. The node spreads its groups over its drives by size (%s in total).\n", dir, n.Ref(), units.Human(size))
	s.inform(c, "Its share of the cluster's data follows its drives, unless --vnodes or the setting placement fixes it.\n")
	return nil
}

// driveArgument returns the node that is contacted, and its drive that the first argument names.
// A drive that it does not have is left for the node to refuse.
func (s *shell) driveArgument(c *cli.Context) (n manage.Node, d *manage.Disk, err error) {
	if err = oneNode(c); err == nil {
		n, err = request(s, c, "", (*manage.Client).Node)
	}
	name := c.Args().First()
	dir, _ := filepath.Abs(name)
	return n, cmp.Or(n.Drive(dir), n.Drive(name), &manage.Disk{ID: name, Path: name}), err
}

func (s *shell) nodeDiskRemove(c *cli.Context) error {
	n, d, err := s.driveArgument(c)
	if err != nil {
		return err
	}
	if n.Self != nil {
		for _, a := range n.Self.Aside {
			if filepath.Dir(a.Dir) == d.Path {
				fmt.Fprintf(s.err, "Warning: %s\n", health.AsideWarning(a.Dir))
			}
		}
	}
	if err := s.send(c, "", func(m *manage.Client, ctx context.Context) error { return m.RemoveDisk(ctx, d.ID) }); err != nil {
		return failedTo(err)
	}
	err = perform(s, c, "Failed to watch the removal of "+d.Path, (*manage.Client).AwaitDriveRemoval, manage.DriveRequest{Drive: d.ID})
	if c.Context.Err() != nil {
		return errors.New("The removal continues; `sheep node disk list` shows its progress")
	} else if err == nil {
		s.inform(c, "%s is no longer a drive of the node.\n", d.Path)
	}
	return err
}

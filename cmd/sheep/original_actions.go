package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/nodes"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/image"
)

// unasked is an action that the original did without a question.
func unasked(action cli.ActionFunc) cli.ActionFunc {
	return func(c *cli.Context) error {
		if err := c.Set("force", "true"); err != nil {
			return err
		}
		return action(c)
	}
}

// originalDelete asks nobody. What is not there needs no deletion: the program says so and
// succeeds, and OpenStack's driver rests on both.
func (s *shell) originalDelete(c *cli.Context) error {
	if err := arguments(c, "NAME"); err != nil {
		return err
	}
	err := unasked(s.vdiDelete)(c)
	if errors.Is(err, fs.ErrNotExist) {
		fmt.Fprintln(s.err, originalLine(err))
		return nil
	}
	return err
}

// originalObject takes the words of collie and those of dog.
func (s *shell) originalObject(c *cli.Context) error {
	if c.NArg() == 2 && c.Args().First() != "location" {
		return usagef("%s %s does not exist here; Usage: %[1]s %[3]s", c.Command.HelpName, c.Args().First(), c.Command.ArgsUsage)
	}
	return s.vdiObject(c)
}

// objectID is an object's name in `vdi object`: the root of its family, and its index.
type objectID struct{ root, index uint32 }

func oidOption(c *cli.Context) (objectID, error) {
	id, err := strconv.ParseUint(strings.TrimPrefix(c.String("oid"), "0x"), 16, 56)
	if err != nil {
		return objectID{}, fmt.Errorf("Invalid object id '%s': use one that `dog vdi object location` shows", c.String("oid"))
	}
	return objectID{uint32(id >> 32), uint32(id)}, nil
}

func (id objectID) partOf(v *state.VDI) bool {
	return v.Root == id.root && uint64(id.index)*objectBytes < v.Size
}

// originalTrack takes -o in place of -i.
func (s *shell) originalTrack(c *cli.Context) error {
	if !c.IsSet("oid") {
		return s.vdiObject(c)
	}
	id, invalid := oidOption(c)
	v, err := s.find(c, c.Args().First(), c.String("snapshot"))
	if err := cmp.Or(invalid, err, c.Set("index", fmt.Sprint(id.index))); err != nil {
		return err
	}
	if !id.partOf(v) {
		return fmt.Errorf("%s has no object %s", v.Name, c.String("oid"))
	}
	return s.vdiObject(c)
}

// sharingObject returns the rows whose VDIs have the object of -o.
func (s *shell) sharingObject(c *cli.Context, rows []vdiRow) ([]vdiRow, error) {
	id, invalid := oidOption(c)
	m, err := request(s, c, "", (*manage.Client).Map)
	if err := cmp.Or(invalid, err); err != nil {
		return nil, err
	}
	shares := map[string]bool{}
	for _, v := range m.VDIs {
		shares[fmt.Sprintf("%06x", v.Vid)] = id.partOf(v)
	}
	return slices.DeleteFunc(rows, func(r vdiRow) bool { return !shares[r.Vid] }), nil
}

// never is after what time a node is given up while recovery is disabled.
const never = 365 * 24 * time.Hour

// originalRecover sets after what time nodes are given up.
func (s *shell) originalRecover(value string) cli.ActionFunc {
	return func(c *cli.Context) error {
		err := perform(s, c, "Failed to "+c.Command.Name+" recovery", (*manage.Client).Configure, manage.ConfigureRequest{Key: "rebuild-after", Value: value})
		if err == nil {
			s.printf("Cluster recovery: %s\n", c.Command.Name)
		}
		return err
	}
}

// originalFormat takes more copies than there are nodes, with a warning.
func (s *shell) originalFormat(c *cli.Context) error {
	store := c.String("store")
	if store != "plain" && store != "tree" {
		return systemf("Failed to format the cluster: there is no store '%s': use plain or tree", store)
	}
	keep, err := copiesOption(c)
	if err == nil && c.Bool("fixedvnodes") {
		err = s.send(c, "Failed to format the cluster", checkFixedVNodes)
	}
	if err == nil && c.Bool("strict") && keep.code == "" && !c.IsSet("min-copies") {
		err = c.Set("min-copies", fmt.Sprint(cmp.Or(keep.copies, 3)))
	}
	if err == nil {
		err = s.clusterFormat(c)
	}
	if refusal, ok := errors.AsType[*manage.Error](err); ok && refusal.Reason == manage.TooFewNodes {
		fmt.Fprintf(s.err, "Warning: %s; continuing anyway\n", refusal.Text)
		err = unasked(s.clusterFormat)(c)
	}
	if err == nil && s.out.Buffered() == 0 { // the join token of a secure cluster stays alone
		s.inform(c, "using backend %s store\n", store)
	}
	return err
}

func checkFixedVNodes(m *manage.Client, ctx context.Context) error {
	list, err := m.Nodes(ctx)
	for _, n := range list {
		if n.VNodes == state.DefaultVNodes && n.Self != nil && !n.Self.FixedVNodes {
			return fmt.Errorf("-V needs fixed shares, but %s was started without --vnodes", cmp.Or(n.Name, n.Addr()))
		}
	}
	return err
}

// originalSnapshot takes -R. In doubt, it takes the snapshot.
func (s *shell) originalSnapshot(c *cli.Context) error {
	if c.Bool("reduce-identical-snapshots") && c.NArg() == 1 && s.withClient(c, func(ctx context.Context, cl *client.Client, _ proposer) error {
		return unwritten(ctx, cl, c.Args().First())
	}) == nil {
		return nil
	}
	return s.vdiSnapshot(c)
}

// unwritten returns nil if a VDI still equals the snapshot that it continues, or has none and is
// empty.
func unwritten(ctx context.Context, cl *client.Client, name string) error {
	reading := client.OpenOptions{ReadOnly: true}
	return image.WithVDI(ctx, cl, name, "", reading, func(d *client.Disk, _ client.Keys) error {
		m := cl.Map()
		compare := func(base *client.Disk, _ client.Keys) error {
			return backup.ChangedRanges(ctx, m, d, base, 0, func(_, _ uint64) error { return backup.ErrChanged })
		}
		v, err := m.Lookup(name, "")
		if err != nil {
			return err
		}
		switch parent := m.VDI(v.Parent); {
		case parent == nil:
			return compare(nil, nil)
		case parent.State == state.Frozen && isPersons(parent) && parent.Size == v.Size:
			return image.WithVDI(ctx, cl, parent.Name, fmt.Sprint(parent.SnapID), reading, compare)
		}
		return backup.ErrChanged
	})
}

// isPersons reports whether a snapshot stays until a person deletes it. In doubt it says no.
func isPersons(v *state.VDI) bool {
	return !v.ByRule && v.Mirror == "" && v.Moment == nil && !strings.HasPrefix(v.Tag, "backup-")
}

// originalRollback takes -v.
func (s *shell) originalRollback(c *cli.Context) error {
	if err := s.vdiRollback(c); err != nil || !c.Bool("verbose") {
		return err
	}
	v, err := s.find(c, c.Args().First(), "")
	if err == nil {
		s.printVids(c, "New VDI ID of rollbacked VDI: %s\n", fmt.Sprintf("%06x", v.Vid))
	}
	return err
}

// originalCheck takes -s. A check covers all snapshots anyway, but that one must exist.
func (s *shell) originalCheck(c *cli.Context) error {
	if c.IsSet("snapshot") {
		if _, err := s.find(c, c.Args().First(), c.String("snapshot")); err != nil {
			return err
		}
	}
	return s.vdiCheck(c)
}

// originalUnlock takes -s. A snapshot has no writer, so there is nothing to unlock then.
func (s *shell) originalUnlock(c *cli.Context) error {
	if c.IsSet("snapshot") {
		_, err := s.find(c, c.Args().First(), c.String("snapshot"))
		return err
	}
	return unasked(s.lockUnlock)(c)
}

// originalRestore takes -s, the snapshot that the backup continues. Our backups name that snapshot
// themselves, so it checks that the two agree.
func (s *shell) originalRestore(c *cli.Context) error {
	if !c.IsSet("snapshot") {
		return s.vdiRestore(c)
	}
	if c.NArg() > 1 || terminal(s.in) {
		return usagef("%s: with -s, redirect the backup to the input", c.Command.HelpName)
	}
	err := s.manage(c, "Failed to restore "+c.Args().First(), func(ctx context.Context, a *manage.Client) error {
		m, base, err := a.Find(ctx, c.Args().First(), c.String("snapshot"))
		if err != nil {
			return err
		}
		var begun bytes.Buffer
		in := image.Interruptible(ctx, s.input(), math.MaxInt64)
		r, err := backup.NewReader(bufio.NewReader(io.TeeReader(in, &begun)))
		s.in = io.MultiReader(&begun, in)
		if err == nil && r.Head.Base != "" && r.Head.Base != m.OriginOf(base) {
			return fmt.Errorf("this backup holds what changed since %s, and %s is not that snapshot or a restore of it", r.Head.BaseName, base.Address())
		}
		return err
	})
	if err != nil {
		return err
	}
	return s.vdiRestore(c)
}

// originalKill stops a node cleanly. It takes the number that `dog node list` shows.
func (s *shell) originalKill(c *cli.Context) error {
	if c.Bool("local") == (c.NArg() > 0) {
		return usagef("%s: give either a node's ID or --local", c.Command.HelpName)
	}
	if c.Bool("local") {
		if err := oneNode(c); err != nil {
			return err
		}
		return s.send(c, "Failed to stop the node", (*manage.Client).Stop)
	}
	return s.send(c, "Failed to stop node "+c.Args().First(), func(m *manage.Client, ctx context.Context) error {
		list, err := m.Nodes(ctx)
		i := slices.IndexFunc(list, func(n manage.Node) bool { return fmt.Sprint(n.ID) == c.Args().First() })
		if i < 0 {
			return cmp.Or(err, usagef("Invalid node id '%s'", c.Args().First()))
		}
		node := nodes.Admin(list[i].Addr())
		defer node.Close()
		return node.Stop(ctx)
	})
}

// eachDrive runs an action for each directory of the argument DIR,DIR.
func eachDrive(action cli.ActionFunc) cli.ActionFunc {
	return func(c *cli.Context) error {
		dirs := strings.Split(c.Args().First(), ",")
		if slices.Contains(dirs, "") {
			return usagef("%s: a directory's name is empty", c.Command.HelpName)
		}
		for _, dir := range dirs {
			if err := action(cmdline.WithArgs(c, dir)); err != nil {
				return err
			}
		}
		return nil
	}
}

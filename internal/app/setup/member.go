package setup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/nodedir"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/nodes"
)

// checkMember compares the request with a node that stays in its cluster.
func (p *Plan) checkMember(ctx context.Context) error {
	if p.Cluster == "" {
		return nil
	}
	if err := p.found.checkRenamed(parseOptions(p.Options).nodeName()); err != nil {
		return err
	}
	for _, dir := range absentDrives(p.found.node, p.Drives) {
		p.Notes = append(p.Notes, lacksDrive(dir))
	}
	concernsNode := p.Formats() || p.request.CopiesSet || p.writeOptions
	if !concernsNode || !p.found.node.Formatted || !answers(ctx, p.Address) {
		return nil // only a running node knows more
	}
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	node := nodes.Admin(p.Address)
	defer node.Close()
	switch m, err := node.Map(ctx); {
	case err == nil:
		return p.request.checkCopies(m)
	case errors.Is(err, state.ErrOutdated): // the node runs an older program
		return fmt.Errorf("the node would not serve after its restart: %w", err)
	case p.Formats():
		return fmt.Errorf("a drive cannot be added while the node is not in service: %w", err)
	}
	return nil
}

// checkRenamed refuses a new name that another member has, as after a reinstallation.
func (c contents) checkRenamed(name string) error {
	self := c.former()
	if self == nil || self.Name == "" || name == "" || strings.EqualFold(self.Name, name) {
		return nil
	}
	for _, n := range c.saved.Nodes {
		if !n.Removed && strings.EqualFold(n.Name, name) {
			return fmt.Errorf("node %d of the cluster, at %s, is named %s too: give this machine its former name with `hostnamectl set-hostname %s`", n.ID, n.Addr, n.Name, self.Name)
		}
	}
	return nil
}

// checkDrivesServe fails if the running node lacks a drive, or if a named one has failed.
func (p *Plan) checkDrivesServe() error {
	id, err := nodedir.ReadIdentity(dataDir, nil)
	if err != nil {
		return err
	}
	for _, d := range p.Drives {
		if slices.ContainsFunc(id.Disks, func(k nodedir.Disk) bool { return k.UUID == d.holds.store && k.State == nodedir.DiskFailed }) {
			return finalError{fmt.Errorf("the drive %s has failed: `sheep status --all` has the next step", d.Path)}
		}
	}
	if dirs := absentDrives(&id, p.Drives); len(dirs) > 0 {
		return finalError{errors.New(lacksDrive(dirs[0]))}
	}
	return nil
}

// absentDrives are the directories of the node's further drives that are neither named nor mounted.
func absentDrives(node *nodedir.Identity, named []*Drive) (dirs []string) {
	for _, k := range node.Disks {
		if k.Dir == dataDir || k.Lost || k.State == nodedir.DiskFailed || slices.ContainsFunc(named, func(d *Drive) bool { return d.holds.store == k.UUID }) {
			continue
		}
		if c, _ := readContents(k.Dir); c.store != k.UUID {
			dirs = append(dirs, k.Dir)
		}
	}
	return dirs
}

func lacksDrive(dir string) string {
	return "the node lacks the drive that it had at " + dir + ": name that one with --drive too. If it is lost, `sheep status --all` has the next step"
}

// checkCopies refuses a --copies that the cluster contradicts. Setup itself lowers 3 for a pair.
func (r *Request) checkCopies(m *state.Map) error {
	pool := m.Pool(m.DefaultPool)
	if _, pair := countStoring(m); !r.CopiesSet || pool == nil || r.Copies == pool.Copies || pair && r.Copies == 3 && pool.Copies == 2 {
		return nil
	}
	return finalError{fmt.Errorf("this machine's cluster exists already, with --copies %d: leave out --copies, or run `sheep cluster alter-copy --copies %d`", pool.Copies, r.Copies)}
}

// countStoring also reports whether the cluster is two such nodes and a witness.
func countStoring(m *state.Map) (storing int, pair bool) {
	witnesses := 0
	for _, n := range m.Nodes {
		if !n.Removed && n.VNodes == 0 {
			witnesses++
		} else if !n.Removed {
			storing++
		}
	}
	return storing, storing == 2 && witnesses > 0
}

package setup

import (
	"context"
	"fmt"
	"net/netip"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/nodedir"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/cli/nodes"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// nodeDrive is the named drive that holds a node's first directory, or nil.
func (p *Plan) nodeDrive() *Drive {
	if i := slices.IndexFunc(p.Drives, func(d *Drive) bool { return d.holds.node != nil }); i >= 0 {
		return p.Drives[i]
	}
	return nil
}

// findNode looks for a node on the drives or in dataDir. It refuses one that cannot be a member of
// the cluster that was asked for.
func (p *Plan) findNode(ctx context.Context) (err error) {
	d := p.nodeDrive()
	unmounted := d != nil && d.Step == Mount
	if d != nil {
		p.found = d.holds
	} else if p.found, err = readContents(dataDir); err != nil {
		return err
	}
	if p.Cluster = p.found.cluster(); p.Cluster == "" {
		return nil
	}
	// Two machines that mount the same drive destroy it, and so would the advice to erase it.
	if n := p.found.former(); n != nil && (!p.configured.namesAddress() || unmounted && n.Addr != p.configured.advertised(nodes.Configured().Own)) {
		if was, err := netip.ParseAddrPort(n.Addr); (err != nil || !isOwn(was.Addr())) && answers(ctx, n.Addr) {
			return fmt.Errorf("the drive belongs to the node at %s, which runs on another machine", n.Addr)
		}
	}
	keys, token := p.found.keys, p.request.Join
	if unmounted && p.found.node.Keys && (keys == nil || keys.RootCredentials() == nil) {
		return nil // the current keys may still be in the journal, so Apply decides
	} else if keys == nil && p.found.node.Keys {
		return fmt.Errorf("the keys of this machine's node, of cluster %s, cannot be read: %s", p.Cluster, seeReplace)
	}
	peers, issuer := p.askPeers(ctx), trust.StandingMember
	if token != nil {
		issuer = p.askIssuer(ctx)
	}
	alive := slices.Contains(peers, trust.StandingMember)
	switch {
	case keys != nil && keys.Removed(), !alive && (issuer == trust.StandingRemoved || slices.Contains(peers, trust.StandingRemoved)):
		return p.inTheWay("which was removed from that cluster")
	case issuer == trust.StandingMember, issuer == trust.StandingUnknown && alive && slices.Contains(keys.Others(), token.Addr):
		return nil
	case issuer == trust.StandingUnknown:
		return fmt.Errorf("this machine has a node of %s, and the token's node does not say whether that is its cluster. "+
			"Check that it runs, and that no firewall blocks %s. A member needs no --join", p.found.describeCluster(), portName("TCP", token.Addr))
	case keys == nil && p.found.peerAnswers(ctx):
		return p.inTheWay(otherCluster + ". Its own cluster may still run: if so, first drain and remove the node there")
	case alive:
		return p.inTheWay(otherCluster + ". Its own cluster still runs, so first drain and remove the node there")
	}
	return p.inTheWay(otherCluster)
}

const otherCluster = "but the token is from another cluster"

// askPeers returns what each of the other nodes in the node's list says about it.
func (p *Plan) askPeers(ctx context.Context) []trust.Standing {
	keys := p.found.keys
	if keys == nil {
		return nil
	}
	return askAll(keys.Others(), func(addr string) trust.Standing { return keys.StandingAt(ctx, wire.TCP{}, addr) })
}

// peerAnswers reports whether anything listens at the address of another node. A member of an open
// cluster has no keys with which to ask more.
func (c contents) peerAnswers(ctx context.Context) bool {
	if c.saved == nil {
		return false
	}
	var others []string
	for _, n := range c.saved.Nodes {
		if !n.Removed && n != c.former() {
			others = append(others, n.Addr)
		}
	}
	return slices.Contains(askAll(others, func(addr string) bool { return answers(ctx, addr) }), true)
}

// askIssuer returns what the token's node says about the node. The token itself may have ended long
// ago: a script that repeats a machine's setup still has it.
func (p *Plan) askIssuer(ctx context.Context) trust.Standing {
	if p.found.keys == nil { // an open cluster issues no tokens
		return trust.StandingStranger
	}
	return p.found.keys.StandingAt(ctx, wire.TCP{}, p.request.Join.Addr)
}

// checkJoined catches a new node that has completed an interrupted join of another cluster.
func (p *Plan) checkJoined(ctx context.Context) (err error) {
	if p.request.Join == nil || p.Cluster != "" {
		return nil
	}
	if p.found, err = readContents(dataDir); err == nil && p.askIssuer(ctx) == trust.StandingStranger {
		err = p.inTheWay(otherCluster)
	}
	return err
}

// withoutQuorum judges a member that runs, but finds no leader. That is all that a machine can do
// if it is the first of its cluster to return.
func (p *Plan) withoutQuorum(ctx context.Context, why error) (Result, error) {
	peers := p.askPeers(ctx)
	count := map[trust.Standing]int{}
	for _, s := range peers {
		count[s]++
	}
	switch members := count[trust.StandingMember]; {
	case p.found.node == nil, p.found.keys != nil && 2*(members+1) > len(peers)+1: // enough nodes run
		return Result{}, notInService(why)
	case members == 0 && count[trust.StandingStranger] > 0:
		return Result{}, p.inTheWay("but another cluster runs at the addresses of its other nodes")
	case slices.ContainsFunc(p.Drives, func(d *Drive) bool { return d.Dir != dataDir && !hasDrive(p.found.node, d) }):
		return Result{}, fmt.Errorf("a drive cannot be added while the cluster has no quorum: %w", why)
	}
	return Result{Waits: fmt.Sprintf("The node runs, and waits for the other nodes of %s: see sheep cluster info. "+
		"No new cluster was created. Start those nodes, unless that cluster is no longer wanted. %s", p.found.describeCluster(), health.ForUsedMachine(p.startOverCommands()))}, nil
}

// describeCluster helps an operator to recognise the cluster of a node.
func (c contents) describeCluster() string {
	m := c.saved
	if m == nil {
		return "cluster " + c.cluster()
	}
	const namesMax = 5
	var names []string
	for _, n := range m.Nodes {
		if !n.Removed {
			names = append(names, m.NodeTitle(n.ID))
		}
	}
	if len(names) > namesMax {
		names = append(names[:namesMax], "and others")
	}
	return fmt.Sprintf("cluster %s (last recorded on %s with %s, on %s)", c.cluster(), c.savedAt.Local().Format(time.DateTime),
		units.Count(len(m.VDIs), "VDI", "VDIs and snapshots"), strings.Join(names, ", "))
}

// inTheWay is the error for a node that the operator has to give up first.
func (p *Plan) inTheWay(why string) error {
	return fmt.Errorf("this machine has a node of %s, %s. %s", p.found.describeCluster(), why, health.ForUsedMachine(p.startOverCommands()))
}

// startOverCommands remove the node from all its drives that are named or mounted, so that the same
// request then makes a new one.
func (p *Plan) startOverCommands() []string {
	commands := []string{"systemctl stop sheep"}
	add := func(more ...string) {
		commands = append(commands, slices.DeleteFunc(more, func(c string) bool { return slices.Contains(commands, c) })...)
	}
	for _, d := range p.Drives {
		if hasDrive(p.found.node, d) && d.holds.node == nil {
			add(d.giveUpCommands()...)
		}
	}
	for _, k := range p.found.node.Disks {
		if c, err := readContents(k.Dir); err == nil && c.store == k.UUID && c.node == nil {
			add(emptyCommand(k.Dir))
		}
	}
	// The first directory comes last: while it exists, a repeated setup finds the others.
	if d := p.nodeDrive(); d != nil {
		add(d.giveUpCommands()...)
	} else {
		add(emptyCommand(dataDir))
	}
	if p.configured.namesAddress() && p.request.checkConfigured(p.configured, true) != nil {
		add(fmt.Sprintf(`printf '\nSHEEP_OPTIONS=%s\n' >>%s`, packagedOptions, confFile))
	}
	return commands
}

// giveUpCommands remove a node's data from the drive.
func (d *Drive) giveUpCommands() []string {
	if d.Step == Keep {
		return []string{emptyCommand(d.Dir)}
	}
	commands := []string{d.eraseCommand()}
	if table, _ := readFstab(); d.uuid != "" && strings.Contains(string(table), d.uuid) {
		commands = append(commands, "sed -i --follow-symlinks /"+d.uuid+"/d "+fstabFile)
	}
	return commands
}

// setupDir matches the directories that setup gives to drives.
var setupDir = regexp.MustCompile(`^(` + dataDir + `|` + furtherDirs + `\d+)$`)

// emptyCommand spares other files in a directory that the operator has chosen.
func emptyCommand(dir string) string {
	if setupDir.MatchString(filepath.Clean(dir)) {
		return "find " + filepath.Clean(dir) + "/ -xdev -mindepth 1 -delete"
	}
	command := "rm -r"
	for _, path := range nodedir.OwnFiles(dir) {
		command += " " + state.Quote(path)
	}
	return command
}

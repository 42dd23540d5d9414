package setup

import (
	"context"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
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
	"github.com/sheepdog-go/sheepdog/internal/app/cli/nodes"
	"github.com/sheepdog-go/sheepdog/internal/app/hostdir"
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
	if err := p.checkOwner(ctx, p.found); err != nil {
		return err
	}
	for _, further := range p.Drives {
		if further != d && further.Step == Mount {
			if err := p.checkOwner(ctx, further.holds); err != nil {
				return err
			}
		}
	}
	if p.Cluster = p.found.cluster(); p.Cluster == "" {
		return nil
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
	if keys != nil && keys.Removed() || !alive && (issuer == trust.StandingRemoved || slices.Contains(peers, trust.StandingRemoved)) {
		return p.inTheWay("which was removed from that cluster")
	}
	if alive {
		p.caution = ". Its own cluster still runs, so first drain and remove the node there"
	} else if keys == nil && p.found.peerAnswers(ctx) {
		p.caution = ". Its own cluster may still run: if so, first drain and remove the node there"
	}
	switch {
	case issuer == trust.StandingMember, issuer == trust.StandingUnknown && alive && slices.Contains(keys.Others(), token.Addr):
		return nil
	case issuer == trust.StandingUnknown:
		return fmt.Errorf("this machine has a node of %s, and the token's node does not say whether that is its cluster. "+
			"Check that it runs, and that no firewall blocks %s. A member needs no --join", p.found.describeCluster(), portName("TCP", token.Addr))
	}
	return p.inTheWay(otherCluster)
}

const otherCluster = "but the token is from another cluster"

// checkOwner refuses the drive of a node that runs elsewhere, and a copy of it. Two machines that
// mount the same drive destroy it, and so would the advice to erase it.
func (p *Plan) checkOwner(ctx context.Context, c contents) error {
	if n := c.former(); n != nil && n.Removed || c.keys != nil && c.keys.Removed() {
		return nil // its successor may have the address
	}
	addr := c.formerAddr()
	if addr == "" || p.configured.namesAddress() && addr == p.configured.advertised(nodes.Configured().Own) {
		return nil
	}
	if was, err := netip.ParseAddrPort(addr); (err != nil || !isOwn(was.Addr())) && answers(ctx, addr) {
		return fmt.Errorf("the drive belongs to the node at %s, which runs on another machine", addr)
	}
	return nil
}

// checkLostNode keeps a machine that has lost its node from creating a second cluster by mistake.
// That would replace the credentials with which its guests reach the first one.
func (p *Plan) checkLostNode(ctx context.Context) error {
	root := hostdir.Default.Credentials()
	if p.Cluster != "" || p.request.Join != nil || root == nil || root.Trust == nil || len(root.Others()) == 0 {
		return nil
	}
	had := "this machine had a node in the cluster of " + units.Some(root.Others(), namesMax)
	if p.request.MayJoin || !anyAnswers(ctx, root.Others()) {
		p.Notes = append(p.Notes, had)
		return nil
	}
	return fmt.Errorf("%s, where a node still runs. To return to it, add --join with a new token; if a further drive has survived, %s. "+
		"To create another cluster instead, first run `%s`", had, seeReplace, forgetCommand())
}

func forgetCommand() string { return "rm -f " + hostdir.Default.CredentialsFile() }

// askPeers returns what each of the other nodes in the node's list says about it.
func (p *Plan) askPeers(ctx context.Context) []trust.Standing {
	keys := p.found.keys
	if keys == nil {
		return askAll(p.found.peers(), func(addr string) trust.Standing { return p.found.standingInMap(ctx, addr) })
	}
	return askAll(keys.Others(), func(addr string) trust.Standing { return keys.StandingAt(ctx, wire.TCP{}, addr) })
}

// standingInMap asks a node of an open cluster, which gives its map to anybody if it has a quorum.
func (c contents) standingInMap(ctx context.Context, addr string) trust.Standing {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	peer := nodes.Admin(addr)
	defer peer.Close()
	m, err := peer.Map(ctx)
	if err != nil || m.Cluster != c.cluster() {
		return trust.StandingUnknown
	}
	if slices.ContainsFunc(m.Nodes, func(n *state.Node) bool { return n.UUID == c.node.UUID && n.Removed }) {
		return trust.StandingRemoved
	}
	return trust.StandingMember
}

// peers are the addresses of the other nodes in the saved map.
func (c contents) peers() (addrs []string) {
	if self := c.former(); self != nil {
		for _, n := range c.saved.Nodes {
			if !n.Removed && n != self {
				addrs = append(addrs, n.Addr)
			}
		}
	}
	return addrs
}

// peerAnswers reports whether anything listens at the address of another node.
func (c contents) peerAnswers(ctx context.Context) bool { return anyAnswers(ctx, c.peers()) }

func anyAnswers(ctx context.Context, addrs []string) bool {
	return slices.Contains(askAll(addrs, func(addr string) bool { return answers(ctx, addr) }), true)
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
	case p.found.node == nil, (p.found.keys != nil || members > 0) && 2*(members+1) > len(peers)+1: // enough nodes run
		return Result{}, notInService(why)
	case members == 0 && count[trust.StandingStranger] > 0:
		return Result{}, p.inTheWay("but another cluster runs at the addresses of its other nodes")
	case slices.ContainsFunc(p.Drives, func(d *Drive) bool { return d.Dir != dataDir && !hasDrive(p.found.node, d) }):
		return Result{}, fmt.Errorf("a drive cannot be added while the cluster has no quorum: %w", why)
	}
	return Result{Waits: fmt.Sprintf("The node runs, and waits for the other nodes of %s: see sheep status. "+
		"No new cluster was created. Start those nodes, unless that cluster is no longer wanted. %s", p.found.describeCluster(), health.ForUsedMachine(p.startOverCommands()))}, nil
}

// describeCluster helps an operator to recognise the cluster of a node.
func (c contents) describeCluster() string {
	m := c.saved
	if m == nil && c.keys != nil && c.formerAddr() != "" && len(c.keys.Others()) > 0 {
		return fmt.Sprintf("cluster %s (with %s)", c.cluster(), units.Some(c.keys.Others(), namesMax))
	} else if m == nil {
		return "cluster " + c.cluster()
	}
	var names []string
	for _, n := range m.Nodes {
		if !n.Removed {
			names = append(names, m.NodeTitle(n.ID))
		}
	}
	return fmt.Sprintf("cluster %s (last recorded on %s with %s, on %s)", c.cluster(), c.savedAt.Local().Format(time.DateTime),
		units.Count(len(m.VDIs), "VDI", "VDIs and snapshots"), units.Some(names, namesMax))
}

// namesMax bounds how many nodes a sentence names.
const namesMax = 5

// inTheWay is the error for a node that the operator has to give up first.
func (p *Plan) inTheWay(why string) error {
	return fmt.Errorf("this machine has a node of %s, %s. %s", p.found.describeCluster(), why+p.caution, health.ForUsedMachine(p.startOverCommands()))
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
	if hostdir.Default.Credentials() != nil && p.request.Join == nil {
		add(forgetCommand())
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

// emptyCommand spares the operator's own files. Without any, it leaves a directory of setup
// empty, so that a drive can be mounted there.
func emptyCommand(dir string) string {
	own := nodedir.OwnFiles(dir)
	if setupDir.MatchString(filepath.Clean(dir)) && !holdsOthers(dir, own) {
		return "find " + filepath.Clean(dir) + "/ -xdev -mindepth 1 -delete"
	}
	command := "rm -rf"
	for _, path := range own {
		command += " " + state.Quote(path)
	}
	return command
}

// holdsOthers reports whether a directory has entries that are neither a node's nor mkfs's.
func holdsOthers(dir string, own []string) bool {
	entries, _ := os.ReadDir(dir)
	return slices.ContainsFunc(entries, func(e fs.DirEntry) bool {
		return e.Type() != fs.ModeSocket && e.Name() != "lost+found" && !slices.Contains(own, filepath.Join(dir, e.Name()))
	})
}

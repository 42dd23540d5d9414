package setup

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/node"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/nodes"
)

const (
	confFile = "/etc/sheepdog/sheep.conf"
	// The package's options, with which a node is of no use to other machines.
	packagedListen  = "127.0.0.1:7000"
	packagedOptions = "--secure --listen " + packagedListen + " --nbd off"
)

// options are the words of SHEEP_OPTIONS, with --flag=value as two words.
type options []string

func parseOptions(text string) (o options) {
	for word := range strings.FieldsSeq(text) {
		if flag, value, ok := strings.Cut(word, "="); ok && slices.Contains(valueFlags, flag) {
			o = append(o, flag, value)
		} else {
			o = append(o, word)
		}
	}
	return o
}

// valueFlags are the flags with a value that setup reads or writes.
var valueFlags = []string{"--listen", "--peer-listen", "--vnodes", "--zone", "--join", "--gossip-port", "--name", "--advertise"}

func (o options) has(flag string) bool { return slices.Contains(o, flag) }

func (o options) value(flag string) string {
	if i := slices.Index(o, flag); i >= 0 && i+1 < len(o) {
		return o[i+1]
	}
	return ""
}

// with sets a flag, unless the value is empty.
func (o options) with(flag, value string) options {
	if value == "" {
		return o
	}
	if i := slices.Index(o, flag); i >= 0 && i+1 < len(o) {
		return slices.Replace(slices.Clone(o), i+1, i+2, value)
	}
	return slices.Concat(o, options{flag, value})
}

func (o options) witness() bool { return o.has("--witness") || o.value("--vnodes") == "0" }

// namesAddress reports whether somebody has configured a node, whose options setup keeps.
func (o options) namesAddress() bool {
	listen := o.value("--listen")
	return listen != packagedListen && listen != ""
}

// advertised is the address by which other nodes know one at which this node listens.
func (o options) advertised(addr string) string {
	host, port, _ := net.SplitHostPort(addr)
	return net.JoinHostPort(cmp.Or(o.value("--advertise"), host), port)
}

func (o options) nodeName() string {
	machine, _ := os.Hostname()
	return cmp.Or(o.value("--name"), state.NodeNameOf(machine))
}

func (o options) String() string { return strings.Join(o, " ") }

func configuredOptions() (options, error) {
	vars := nodes.Variables()
	if first, _, _ := strings.Cut(cmp.Or(vars["SHEEP_DIRS"], dataDir), ","); first != dataDir {
		return nil, fmt.Errorf("SHEEP_DIRS in %s begins with %s, but setup only knows nodes in %s", confFile, first, dataDir)
	}
	if vars["SHEEP_ADDRESS"] != "" {
		return nil, fmt.Errorf("%s is that of a machine without a node: first delete SHEEP_ADDRESS and SHEEP_TOKEN_FILE there", confFile)
	}
	return parseOptions(cmp.Or(vars["SHEEP_OPTIONS"], packagedOptions)), nil
}

// planOptions sets Address and Options. Options that already name an address are never changed.
func (p *Plan) planOptions(ctx context.Context) (err error) {
	o, found := p.configured, p.found
	r, former := &p.request, found.former()
	if former != nil && r.Witness && former.VNodes != 0 {
		return p.inTheWay("which stores data, and cannot become a witness")
	}
	if o.namesAddress() {
		p.Address, p.Options = nodes.Configured().Own, o.String()
		return p.request.checkConfigured(o, p.Cluster == "")
	}
	r.Witness = r.Witness || found.isWitness() && len(p.Drives) == 0
	if p.Address, err = r.chooseAddress(ctx, found.formerAddr()); err != nil {
		return err
	}
	peers, _ := node.ParsePeerListen(r.PeerListen) // the command has checked the syntax
	for _, subnet := range peers {
		if _, has := wire.OwnAddress(subnet, noneRegistered); !has {
			return fmt.Errorf("this machine has no address in %s: configure that network, or correct --peer-listen", subnet)
		}
	}
	next := o.with("--listen", r.listenOption(p.Address))
	if !next.has("--secure") {
		next = append(options{"--secure"}, next...)
	}
	if p.Cluster != "" {
		if next, err = asBefore(next, found); err != nil {
			return err
		}
	}
	if next = next.with("--peer-listen", r.PeerListen); r.Witness && !next.witness() {
		next = append(next, "--witness")
	}
	p.Options, p.writeOptions = next.String(), !slices.Equal(next, o) || nodes.Variables()["SHEEP_OPTIONS"] == ""
	return nil
}

// listenOption keeps a subnet, so that the node follows its machine's address within it.
func (r *Request) listenOption(addr string) string {
	subnet := r.Listen.Masked()
	if !subnet.IsValid() || subnet.IsSingleIP() || !state.UsablePeerAddr(subnet.Addr()) {
		return addr
	}
	_, port, _ := net.SplitHostPort(addr)
	return net.JoinHostPort(subnet.String(), port)
}

// checkConfigured refuses a request that the machine's own options contradict.
func (r *Request) checkConfigured(o options, newNode bool) error {
	addr, err := netip.ParseAddrPort(nodes.Configured().Own)
	why := ""
	switch {
	case r.Listen.IsValid() && (err != nil || !r.Listen.Contains(addr.Addr())):
		why = "another --listen"
	case r.PeerListen != "" && o.value("--peer-listen") != r.PeerListen:
		why = "another --peer-listen, or none"
	case r.Witness && !o.witness():
		why = "a node that stores data"
	case len(r.Drives) > 0 && o.witness():
		why = "a witness"
	case newNode && !o.has("--secure"):
		why = "a node without --secure"
	default:
		return nil
	}
	return fmt.Errorf("%s has other options than setup would write (%s): correct SHEEP_OPTIONS there, or the command", confFile, why)
}

// asBefore adds the options that a node had before its machine was reinstalled.
func asBefore(o options, found contents) (options, error) {
	n := found.former()
	if n == nil && !found.node.Keys {
		return nil, fmt.Errorf("the drive holds a node of an open cluster, but does not say where the other nodes are: write its options to %s", confFile)
	} else if n == nil {
		return o, nil
	}
	if !found.node.Keys {
		var others []string
		for _, other := range found.saved.Nodes {
			if other.ID != n.ID && !other.Removed {
				others = append(others, other.Gossip)
			}
		}
		o = slices.DeleteFunc(slices.Clone(o), func(word string) bool { return word == "--secure" }).with("--join", strings.Join(others, ","))
	}
	if gossip, err := netip.ParseAddrPort(n.Gossip); err == nil && gossip.Port() != 7946 {
		o = o.with("--gossip-port", strconv.Itoa(int(gossip.Port())))
	}
	if n.FixedVNodes || n.VNodes != state.DefaultVNodes {
		o = o.with("--vnodes", strconv.Itoa(n.VNodes))
	}
	var peers []string
	for _, text := range n.PeerAddrs {
		if addr, err := netip.ParseAddrPort(text); err == nil && isOwn(addr.Addr()) {
			peers = append(peers, addr.Addr().String())
		}
	}
	return o.with("--zone", n.Zone).with("--peer-listen", strings.Join(peers, ",")), nil
}

// optionsLine matches an assignment that neither quotes nor a backslash continue.
var optionsLine = regexp.MustCompile(`(?m)^SHEEP_OPTIONS=[^\n"'\\]*$`)

// withOptions replaces the only assignment. In any other case it appends one, which then wins.
func withOptions(conf, options string) string {
	line := "SHEEP_OPTIONS=" + options
	if strings.Count(conf, "SHEEP_OPTIONS") == 1 && optionsLine.MatchString(conf) {
		return optionsLine.ReplaceAllLiteralString(conf, line)
	}
	return terminated(conf) + "\n" + line + "\n"
}

func saveOptions(options string) error {
	conf, err := readOptional(confFile)
	if err != nil {
		return err
	}
	return replaceFile(confFile, withOptions(conf, options))
}

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/node"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/app/certs"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cliflags"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/internal/app/hostdir"
	"github.com/sheepdog-go/sheepdog/internal/logtail"
	"github.com/sheepdog-go/sheepdog/internal/membudget"
	"github.com/sheepdog-go/sheepdog/internal/sdnotify"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

const (
	defaultDir        = "/var/lib/sheepdog"
	daemonDirs        = "DIR is where the node stores its data, " + defaultDir + " by default. Each DIR is one drive; the first also holds the node's identity and metadata."
	defaultGossipPort = 7946
	defaultNBD        = "127.0.0.1:10809"
	off               = "off"

	// stopTimeout bounds a clean stop: handing primaries over, answering clients, a last
	// checkpoint.
	stopTimeout = 30 * time.Second

	// With fewer open objects for each drive, the stores' default leaves the node too few files.
	fewObjectFiles = 128

	diskTimeout    = 20 * time.Second
	diskTimeoutMin = time.Second // a disk that sleeps, or writes much at once, may take as long
)

func (s *shell) daemonCommand() *command {
	return &command{Command: cli.Command{Name: "daemon", Usage: "run a node", ArgsUsage: "[DIR[,DIR...]]", Description: daemonDirs, Action: s.daemon, Before: s.refuseComments,
		Flags: append([]cli.Flag{
			&cli.StringFlag{Name: "listen", Value: "127.0.0.1:7000", Usage: "`HOST:PORT` for clients, administration and other nodes; a subnet as HOST selects this machine's address in it"},
			&cli.StringFlag{Name: "peer-listen", Usage: "up to two addresses or subnets, as `IP[/BITS],...`, of a separate network for replication; other nodes prefer them to --listen"},
			&cli.StringFlag{Name: "advertise", Usage: "the `HOST` that other machines connect to (default: that of --listen)"},
			&cli.IntFlag{Name: "gossip-port", Value: defaultGossipPort, Usage: "TCP and UDP `PORT` for discovering other nodes"},
			&cli.StringFlag{Name: "join", Usage: "existing nodes of the cluster, as `HOST[:PORT],...` with their gossip port"},
			&cli.BoolFlag{Name: "secure", Usage: "encrypt all traffic and require credentials; a new node waits for sheep cluster format or join"},
			insecureFlag("give full access to anyone who can reach the node; a new node needs this or --secure beyond loopback"),
			cliflags.AllowUser("local `USER,...` to admit on loopback besides root and the node's own: to NBD, and in an open cluster to all ports"),
			&cli.StringFlag{Name: "join-token", EnvVars: []string{"SHEEP_JOIN_TOKEN"}, Usage: "join the secure cluster that issued this `TOKEN`; implies --secure"},
			&cli.StringFlag{Name: "join-token-file", TakesFile: true, Usage: "read the join token from `FILE`"},
			&cli.StringFlag{Name: "api-cert", TakesFile: true, Usage: "PEM `FILE` with your own certificate for the status page and the HTTP API; reloaded when it changes"},
			&cli.StringFlag{Name: "api-key", TakesFile: true, DefaultText: "that of --api-cert", Usage: "PEM `FILE` with its private key"},
			&cli.BoolFlag{Name: "replace", Usage: "if the first DIR has lost the node's identity, rejoin as that node with the data in all DIRs; otherwise it has no effect"},
			&cli.StringFlag{Name: "nbd", Value: defaultNBD, Usage: "`HOST:PORT` for NBD clients, or off"},
			&cli.StringFlag{Name: "nbd-socket", TakesFile: true, Usage: "unix socket `PATH` for NBD clients, or off (default: DIR/nbd.sock)"},
			&cli.StringFlag{Name: "nvme", Value: off, Usage: "`HOST:PORT` for NVMe/TCP hosts, or off; the default port is 4420"},
			&cli.BoolFlag{Name: "nvme-insecure", Usage: "allow --nvme beyond loopback, although NVMe/TCP carries data in plaintext"},
			&cli.BoolFlag{Name: "sheepdog-protocol", Usage: "serve the original protocol (tgt, old QEMU) to other machines too, without authentication; =false disables it entirely"},
			&cli.StringFlag{Name: "name", Usage: "the node's `NAME` in lists, messages and commands (default: the host name)"},
			&cli.StringFlag{Name: "zone", Usage: "`NAME` of the failure domain, such as a rack: copies go to different zones (default: one zone per node)"},
			&cli.DurationFlag{Name: "disk-timeout", Value: diskTimeout, Usage: "treat a drive as failed if it does not answer for this `TIME`, unless it is the node's last"},
			&cli.IntFlag{Name: "vnodes", Value: state.DefaultVNodes, Usage: "fix the node's share of the data, where 64 is an average node's; without this flag it follows the drives; 0 is the same as --witness"},
			&cli.BoolFlag{Name: "witness", Usage: "store no data; the node still votes, so that two other nodes or rooms can fail over, and it can export VDIs"},
			&cli.StringFlag{Name: "class", Usage: "the `CLASS` of the node's drives, such as ssd or hdd (default: detected for each drive)"},
			&cli.BoolFlag{Name: "unsafe-drives", EnvVars: []string{"SHEEP_UNSAFE_DRIVES"}, Usage: "accept new drives that can lose flushed writes in a power failure, such as tmpfs, or ext4 without a journal"},
			&cli.StringFlag{Name: "memory", Usage: "memory budget: caches and buffers follow this `SIZE`, at least 256M (default: a quarter of the machine's memory or half of the cgroup's limit, at most 16G)"},
		}, slices.Concat(cliflags.Socket("nbd-"), certs.Flags("nbd-"), cliflags.Key(), logFlags("info"))...)},
		Topic: "Running a cluster", Args: []argument{{Name: "DIR", Help: "a data directory, one for each drive", Complete: cmdline.Dirs, Optional: true}},
		Values: values{"nbd-tls": cmdline.OneOf("off", "allow", "require"), "nbd-tls-dir": cmdline.Dirs, "log-level": logLevels, "log-format": logFormats},
		Examples: []string{"sheep daemon --secure --listen 10.0.0.1:7000 /var/lib/sheepdog", "sheep daemon --listen 10.0.0.2:7000 --join-token-file token.txt",
			"sheep daemon --secure --listen 10.0.0.0/24 --peer-listen 10.1.0.0/24", "sheep daemon --replace --secure --listen 10.0.0.3:7000 /var/lib/sheepdog,/mnt/disk2"}}
}

func insecureFlag(usage string) cli.Flag {
	return &cli.BoolFlag{Name: "insecure", EnvVars: []string{"SHEEP_INSECURE"}, Usage: usage}
}

// daemonOptions checks the flags.
func daemonOptions(c *cli.Context) (*daemon.Options, error) {
	o := &daemon.Options{Node: node.Config{Advertise: c.String("advertise"), GossipPort: c.Int("gossip-port"), Zone: c.String("zone")}}
	o.Sheepdog = sheepdogReach(c)
	o.Node.Replace, o.Node.FixedVNodes, o.Node.Class = c.Bool("replace"), c.IsSet("vnodes"), c.String("class")
	if err := state.CheckDriveClass(o.Node.Class); err != nil && c.IsSet("class") {
		return nil, usagef("%v", err)
	}
	o.Node.Store.HangTimeout, o.UnsafeDrives = c.Duration("disk-timeout"), c.Bool("unsafe-drives")
	if exe, err := os.Executable(); err == nil {
		o.Node.Guardian = []string{exe, guardianName}
	}
	dirs := defaultDir
	if c.NArg() == 1 {
		dirs = c.Args().First()
	}
	for dir := range strings.SplitSeq(dirs, ",") {
		if dir == "" {
			return nil, usagef("sheep daemon: a directory's name is empty")
		}
		o.Node.Dirs = append(o.Node.Dirs, dir)
	}
	if files := daemon.ObjectFiles(1, len(o.Node.Dirs)); files < fewObjectFiles {
		o.Node.Store.OpenFilesMax = files
	}
	var err error
	if o.Node.Name, err = nodeName(c); err != nil {
		return nil, err
	}
	if o.JoinToken, err = daemonJoinToken(c, o.Node.Dirs[0]); err != nil {
		return nil, err
	}
	o.Node.Secure = c.Bool("secure") || c.IsSet("join-token") || c.IsSet("join-token-file")
	o.Node.Insecure = c.Bool("insecure")
	if o.Node.Users, err = cliflags.AllowedUsers(c); err != nil {
		return nil, usageError(err)
	}
	if o.Node.Listen, o.Node.PeerListen, err = nodeAddresses(c); err != nil {
		return nil, err
	}
	host, _, _ := net.SplitHostPort(o.Node.Listen)
	if ip := net.ParseIP(host); o.Node.Advertise == "" && (host == "" || ip != nil && ip.IsUnspecified()) {
		return nil, usagef("sheep daemon: --listen %s is every address of this machine: use --advertise to name the one that other nodes connect to", o.Node.Listen)
	}
	if o.Node.GossipPort < 1 || o.Node.GossipPort > 65535 {
		return nil, usagef("Invalid --gossip-port %d: use 1 to 65535", o.Node.GossipPort)
	}
	if o.Node.VNodes, err = nodeWeight(c); err != nil {
		return nil, err
	}
	if o.Node.Store.HangTimeout < diskTimeoutMin || o.Node.Store.HangTimeout > time.Hour {
		return nil, usagef("Invalid --disk-timeout %v: use 1s to 1h", o.Node.Store.HangTimeout)
	}
	for word := range strings.SplitSeq(c.String("join"), ",") {
		if word = strings.TrimSpace(word); word != "" {
			o.Node.Join = append(o.Node.Join, word)
		}
	}
	if address := c.String("nbd"); address != off {
		if o.Node.NBD, err = listenAddress(address, "10809"); err != nil {
			return nil, err
		}
	}
	if o.Security, err = nbdSecurity(c, &o.Node); err != nil {
		return nil, err
	}
	if o.Node.NBD != "" {
		// it is asked again before it counts
		if err := o.Security.Check(c.Context, o.Node.NBD); err != nil && !wire.Unanswered(err) {
			return nil, usageError(err)
		}
	}
	if err := nvmeOptions(c, o); err != nil {
		return nil, err
	}
	if o.APICert, o.APIKey = c.String("api-cert"), cmp.Or(c.String("api-key"), c.String("api-cert")); o.APICert == "" && o.APIKey != "" {
		return nil, usagef("sheep daemon: --api-key needs --api-cert")
	}
	if o.MemoryBytes, err = memoryBudget(c); err != nil {
		return nil, err
	}
	if o.Keys, err = daemonKeys(c); err != nil {
		return nil, err
	}
	socket := c.String("nbd-socket")
	switch socket {
	case off:
		socket = ""
	case "":
		socket = filepath.Join(o.Node.Dirs[0], "nbd.sock")
	}
	if o.Socket, err = cliflags.SocketOptions(c, "nbd-", socket); err != nil {
		return nil, usageError(err)
	}
	return o, nil
}

// nodeAddresses reads --listen and --peer-listen.
func nodeAddresses(c *cli.Context) (listen string, peers []netip.Prefix, err error) {
	host, port, err := net.SplitHostPort(c.String("listen"))
	if err != nil {
		host, port = strings.Trim(c.String("listen"), "[]"), strconv.Itoa(defaultPort)
	}
	subnet, notSubnet := netip.ParsePrefix(host)
	if n, err := strconv.ParseUint(port, 10, 16); notSubnet == nil && err == nil && n > 0 && state.UsablePeerAddr(subnet.Masked().Addr()) {
		listen, host = net.JoinHostPort(host, port), subnet.Addr().String()
	} else if listen, err = listenAddress(c.String("listen"), strconv.Itoa(defaultPort)); err != nil {
		return "", nil, err
	}
	if !c.IsSet("peer-listen") {
		return listen, nil, nil
	}
	if peers, err = node.ParsePeerListen(c.String("peer-listen")); err != nil {
		return "", nil, usagef("Invalid --peer-listen: %v", err)
	}
	if net.ParseIP(host).IsLoopback() && slices.ContainsFunc(peers, func(p netip.Prefix) bool { return !p.Addr().IsLoopback() }) {
		return "", nil, usagef("sheep daemon: --peer-listen needs --listen with an address that other machines can reach, and not %s", listen)
	}
	return listen, peers, nil
}

// nodeName reads --name. A host name is only adapted: it must not keep a node from starting.
func nodeName(c *cli.Context) (string, error) {
	if !c.IsSet("name") {
		host, _ := os.Hostname()
		return state.NodeNameOf(host), nil
	}
	name := c.String("name")
	if err := state.CheckNodeName(name); err != nil {
		return "", usageError(err)
	}
	if state.ReservedNodeName(name) {
		return "", usagef("Invalid node name %q: commands take a number for a node's id, and self for the node that they contact", name)
	}
	return name, nil
}

// memoryBudget reads --memory.
func memoryBudget(c *cli.Context) (int64, error) {
	if !c.IsSet("memory") {
		return membudget.Default(), nil
	}
	n, err := units.ParseSize(c.String("memory"))
	if err != nil || n < membudget.Min || n > 1<<50 {
		return 0, usagef("Invalid --memory %q: use a size from 256M to 1P, such as 4G", c.String("memory"))
	}
	return int64(n), nil
}

func sheepdogReach(c *cli.Context) daemon.Reach {
	switch {
	case c.Bool("sheepdog-protocol"):
		return daemon.ReachAll
	case c.IsSet("sheepdog-protocol"):
		return daemon.ReachNone
	}
	return daemon.ReachLocal
}

// nbdSecurity reads the flags about TLS.
func nbdSecurity(c *cli.Context, n *node.Config) (*certs.Security, error) {
	s, err := certs.FromFlags(c, "nbd-")
	if err == nil && nbdOfCluster(c.Context, s, n) {
		err = s.JoinCluster()
	}
	if errors.Is(err, certs.ErrUsage) {
		return nil, usageError(err)
	}
	return s, err
}

// nbdOfCluster says whether NBD is served as a secure cluster does it. A member's directory says
// what its cluster is, so neither --secure nor the lack of it keeps a member from starting.
func nbdOfCluster(ctx context.Context, s *certs.Security, n *node.Config) bool {
	switch {
	case node.ClusterOf(n.Dirs[0], nil) == "":
		return n.Secure
	case s.Insecure || !node.HasKeys(n.Dirs[0]):
		return false
	}
	return n.Secure || n.NBD != "" && s.Check(ctx, n.NBD) != nil
}

// filesHint continues the text of an error that a low limit on open files has caused. Libraries
// keep only the text of such errors.
func filesHint(err error) string {
	if !strings.Contains(err.Error(), syscall.EMFILE.Error()) {
		return ""
	}
	return "; raise the limit with `ulimit -n`"
}

func usageError(err error) error { return usagef("%v", err) }

// listenAddress completes HOST to HOST:PORT.
func listenAddress(text, port string) (string, error) {
	host, p, err := net.SplitHostPort(text)
	if err != nil {
		host, p = strings.Trim(text, "[]"), port
	}
	n, err := strconv.Atoi(p)
	if err != nil || n < 1 || n > 65535 || strings.ContainsAny(host, " /") {
		return "", usagef("Invalid address '%s': use HOST:PORT", text)
	}
	return net.JoinHostPort(host, p), nil
}

// hostDir returns where a node leaves its records on the system disk. Only the node of
// sheep.service has such a directory.
func hostDir() hostdir.Dir {
	if slices.Contains(filepath.SplitList(os.Getenv("STATE_DIRECTORY")), string(hostdir.Default)) {
		return hostdir.Default
	}
	return hostdir.None
}

// daemon runs a node until it is told to stop.
func (s *shell) daemon(c *cli.Context) error {
	s.becomeService()
	dieOnHangup()
	o, err := daemonOptions(c)
	if err != nil {
		return err
	}
	s.waits.Stop()
	log, err := s.serviceLogger(c)
	if err != nil {
		return err
	}
	o.Log = new(logtail.Tail)
	log = o.Log.Tee(log)
	needsDrive := (len(o.Node.Join) > 0 || o.JoinToken != nil) && !c.Bool("witness") && c.Int("vnodes") > 0
	if err := s.doubt(c, node.NewDirDoubt(o.Node.Dirs, needsDrive)); err != nil {
		return err
	}
	host := hostDir()
	if err := host.CheckDrive(o.Node.Dirs[0]); err != nil && !o.Node.Replace {
		return &coded{exitFailed, fmt.Sprintf("Failed to start the node: %v", err)}
	}
	if err := relaxTimers(); err != nil {
		log.Debug("cannot reduce the timer slack", "err", err)
	}
	defer membudget.Limit(o.MemoryBytes, "restart it with a larger --memory", log)()
	started := sdnotify.Starting()
	n, err := daemon.Start(c.Context, *o, log)
	started()
	if errors.Is(err, node.ErrExposed) {
		return usagef("Failed to start the node: %v", err)
	}
	if err != nil {
		return &coded{exitFailed, fmt.Sprintf("Failed to start the node: %v%s", err, filesHint(err))}
	}
	sdnotify.Send("READY=1")
	wait := func() error {
		defer host.Keep(n, o.Node.Dirs[0], log)()
		return n.Wait(c.Context)
	}
	why := wait()
	for errors.Is(why, node.ErrRestart) {
		if n, err = n.Restart(c.Context); c.Context.Err() != nil && err != nil {
			return nil
		} else if err != nil {
			return &coded{exitFailed, fmt.Sprintf("Failed to restart the node: %v", err)}
		}
		why = wait()
	}
	sdnotify.Send("STOPPING=1")
	go s.exitOnSecondSignal(func() {})
	ctx, cancel := context.WithTimeout(context.WithoutCancel(c.Context), stopTimeout)
	defer cancel()
	stopped := n.Stop(ctx)
	if why != nil {
		return &coded{exitFailed, fmt.Sprintf("The node stopped: %v", why)}
	}
	if stopped != nil && c.Context.Err() == nil && os.Getenv("NOTIFY_SOCKET") != "" {
		// The cluster told the node to stop. After a failure systemd would start it again.
		log.Warn("the node did not stop cleanly; it replays its journal at the next start", "err", stopped,
			"next", "nothing to do")
		return nil
	}
	if stopped != nil {
		return &coded{exitFailed, fmt.Sprintf("Failed to stop the node cleanly: %v", stopped)}
	}
	return nil
}

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/door"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/node"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cliflags"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/nodes"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/waiting"
	"github.com/sheepdog-go/sheepdog/internal/app/daemon"
	"github.com/sheepdog-go/sheepdog/internal/membudget"
	"github.com/sheepdog-go/sheepdog/internal/units"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/nbd"
	"github.com/sheepdog-go/sheepdog/objstore"
)

const (
	devNodesMax = 64
	devFilesMax = 256 // open objects of a node
	demoName    = "demo"
	demoBytes   = 1 << 30
	devPoll     = 20 * time.Millisecond
	devReady    = 60 * time.Second // for the nodes to find each other, format and lead
	devLook     = time.Second      // between two looks whether the machine is busy
)

func (s *shell) devCommand() *command {
	return &command{Command: cli.Command{Name: "dev", Usage: "run a trial cluster on this machine", Action: s.dev, Flags: append([]cli.Flag{
		&cli.IntFlag{Name: "nodes", Value: 3, Usage: "number of nodes; they listen on 127.0.0.1, 127.0.0.2, ..."},
		&cli.StringFlag{Name: "dir", Usage: "store the cluster in `DIR`, and reuse an existing one (default: a temporary directory)"},
		&cli.IntFlag{Name: "copies", Aliases: []string{"c"}, DefaultText: "3, or the number of nodes if fewer", Usage: "number of copies"},
		&cli.IntFlag{Name: "port", Aliases: []string{"p"}, Value: defaultPort, Usage: "the nodes' port"},
		&cli.IntFlag{Name: "gossip-port", Value: defaultGossipPort, Usage: "the nodes' gossip port"},
		&cli.IntFlag{Name: "nbd-port", Value: 10809, Usage: "the nodes' NBD port"},
		cliflags.AllowUser("local `USER,...` who may use the cluster besides you and root"),
		insecureFlag("let every local user use the cluster"),
	}, logFlags("error")...)},
		Topic: "Running a cluster", Values: values{"dir": cmdline.Dirs, "log-level": logLevels, "log-format": logFormats},
		Examples: []string{"sheep dev", "sheep dev --nodes 5 --dir ./cluster"}}
}

// devOptions is what the command line asks for.
type devOptions struct {
	nodes, copies             int
	dir                       string
	port, gossipPort, nbdPort int
	users                     door.Users
	insecure                  bool
}

func parseDev(c *cli.Context) (*devOptions, error) {
	o := &devOptions{nodes: c.Int("nodes"), copies: c.Int("copies"), dir: c.String("dir"), port: c.Int("port"), gossipPort: c.Int("gossip-port"), nbdPort: c.Int("nbd-port")}
	if o.nodes < 1 || o.nodes > devNodesMax {
		return nil, usagef("Invalid number of nodes %d: use 1 to %d", o.nodes, devNodesMax)
	}
	if !c.IsSet("copies") {
		o.copies = min(3, o.nodes)
	}
	if o.copies < 1 || o.copies > o.nodes {
		return nil, usagef("Invalid number of copies %d: use 1 to %d, the number of nodes", o.copies, o.nodes)
	}
	for _, p := range []int{o.port, o.gossipPort, o.nbdPort} {
		if p < 1 || p > 65535 {
			return nil, usagef("Invalid port %d: use 1 to 65535", p)
		}
	}
	allowed, err := cliflags.AllowedUsers(c)
	if err != nil {
		return nil, usageError(err)
	}
	// The list is never empty, so a cluster that an older release has kept is closed too.
	o.users, o.insecure = append(door.Users{startingUser()}, allowed...), c.Bool("insecure")
	return o, nil
}

// startingUser is the user who has started this process, through sudo if it runs as root. That
// user's browser and terminals are meant to use the trial cluster.
func startingUser() int {
	self := os.Geteuid()
	if uid, err := strconv.Atoi(os.Getenv("SUDO_UID")); err == nil && self == 0 {
		return uid
	}
	return self
}

// admitted names those who may use the cluster.
func (o *devOptions) admitted() string {
	if o.insecure {
		return "Every local user may use it."
	}
	names := []string{"root"}
	for _, uid := range o.users {
		if name := door.Name(uid); !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return "It admits only " + strings.Join(names, ", ") + "; --allow-user adds the user of a browser or a guest."
}

// dev runs a cluster until it is told to stop.
func (s *shell) dev(c *cli.Context) error {
	s.becomeService()
	o, err := parseDev(c)
	if err != nil {
		return err
	}
	s.waits.Stop()
	log, err := s.serviceLogger(c)
	if err != nil {
		return err
	}
	defer membudget.Limit(membudget.Default(), "nothing to do while the machine has that much; a new cluster with fewer --nodes needs less", log)()
	keep := o.dir != ""
	if !keep {
		if o.dir, err = os.MkdirTemp("", "sheep-dev-"); err != nil {
			return systemf("create a temporary directory: %w", err)
		}
	}
	cleanup := func() {
		if !keep {
			os.RemoveAll(o.dir)
		}
	}
	defer cleanup()
	cluster, err := s.startDev(c.Context, o, log)
	if err == nil {
		s.welcome(o, keep)
		err = cluster.wait(c.Context)
		go s.exitOnSecondSignal(cleanup)
		if c.Context.Err() != nil {
			s.printf("\nStopping...\n")
			s.out.Flush()
		}
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(c.Context), stopTimeout)
	defer cancel()
	if err = cmp.Or(err, cluster.stop(ctx)); err != nil {
		return &coded{exitFailed, fmt.Sprintf("Failed to run the cluster: %v%s", err, filesHint(err))}
	}
	return nil
}

// devCluster is the nodes of one process.
type devCluster struct {
	nodes []*daemon.Node
}

// startDev starts the nodes, formats the cluster if it is not, and makes the VDI to try. What was
// started is in the result, also with an error.
func (s *shell) startDev(ctx context.Context, o *devOptions, log *slog.Logger) (*devCluster, error) {
	cluster := &devCluster{}
	if err := daemon.CheckFiles(o.nodes); err != nil {
		return cluster, err
	}
	for i := range o.nodes {
		options := o.node(i)
		n, err := daemon.Start(ctx, options, log.With("on", options.Node.Name))
		if err != nil && strings.Contains(err.Error(), syscall.EADDRINUSE.Error()) { // memberlist keeps only the text
			return cluster, fmt.Errorf("%w; choose other ports with --port, --gossip-port and --nbd-port", err)
		} else if err != nil {
			return cluster, err
		}
		cluster.nodes = append(cluster.nodes, n)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	var limit sync.WaitGroup
	defer limit.Wait()
	defer cancel(nil)
	limit.Go(func() { cancel(s.awaitDevReady(ctx, o, cluster.nodes[0])) })
	client := manage.NewClient(net.JoinHostPort(devHost(0), strconv.Itoa(o.port)))
	defer client.Close()
	return cluster, prepareDev(ctx, client, o, cluster.nodes[0].Cluster() != "")
}

// awaitDevReady returns an error after devReady. The time in which the machine is busy does not
// count, nor that in which an old cluster waits for a person, and it says so.
func (s *shell) awaitDevReady(ctx context.Context, o *devOptions, n *daemon.Node) error {
	said := map[string]bool{}
	for left := devReady; left > 0; {
		if err := wait.Sleep(ctx, devLook); err != nil {
			return err
		}
		var why string
		switch strain := n.Strain(); {
		case n.Outdated():
			why = fmt.Sprintf("the cluster's level is too old for this release. Run `%s cluster upgrade%s` in another terminal; "+
				"the former release then no longer opens %s", s.ownName(), o.addressFlags(), o.dir)
		case strain != nil && strain.Processors:
			why = "for the nodes to start, because " + machineBusy
		default:
			left -= devLook
		}
		if why != "" && !said[why] {
			said[why] = true
			fmt.Fprintf(s.err, "%s%s\n", waiting.Prefix, why)
		}
	}
	return errors.New("the nodes did not become ready in time")
}

func devHost(i int) string { return fmt.Sprintf("127.0.0.%d", i+1) }

// devStore is the settings of stores that share a laptop: little memory, small journals.
var devStore = objstore.Config{SegmentBytes: 8 << 20, JournalBytesMax: 256 << 20, CheckpointBytes: 64 << 20, TableCacheBytes: 64 << 20,
	ReserveBytes: 8 << 20, DirtyBytesMax: 32 << 20}

// node is the options of one of them.
func (o *devOptions) node(i int) daemon.Options {
	dir := filepath.Join(o.dir, fmt.Sprintf("node%d", i+1))
	n := daemon.Options{Node: node.Config{Dirs: []string{dir}, Listen: net.JoinHostPort(devHost(i), strconv.Itoa(o.port)), GossipPort: o.gossipPort,
		NBD: net.JoinHostPort(devHost(i), strconv.Itoa(o.nbdPort)), VNodes: 64, Name: filepath.Base(dir), Store: devStore,
		Users: o.users, Insecure: o.insecure},
		Socket: nbd.UnixSocket{Path: filepath.Join(dir, "nbd.sock")}, NBDBytesMax: 256 << 20, RetainBytesMax: 16 << 20}
	n.Node.Store.OpenFilesMax = min(devFilesMax, daemon.ObjectFiles(o.nodes, 1))
	for other := range o.nodes {
		if other != i {
			n.Node.Join = append(n.Node.Join, devHost(other))
		}
	}
	return n
}

// prepareDev waits until the nodes have found each other, formats, waits until all groups are
// served, and makes the demo VDI. A cluster that is kept from an earlier time is only waited for.
func prepareDev(ctx context.Context, a *manage.Client, o *devOptions, kept bool) error {
	var st manage.Status
	if !kept {
		err := eventually(ctx, devPoll, func() (bool, error) {
			nodes, err := a.Nodes(ctx)
			return len(nodes) == o.nodes, err
		})
		if err != nil {
			return fmt.Errorf("wait for the nodes to find each other: %w", err)
		}
		if err := a.Format(ctx, manage.FormatRequest{Copies: o.copies}); err != nil {
			return fmt.Errorf("format: %w", err)
		}
	}
	err := eventually(ctx, devPoll, func() (_ bool, err error) {
		st, err = a.Status(ctx)
		return err == nil && (st.State == "running" || kept && st.State == "degraded"), err
	})
	if err != nil {
		return fmt.Errorf("wait until the cluster runs (%s): %w", st.Text, err)
	}
	if kept {
		return nil
	}
	err = eventually(ctx, devLook, func() (bool, error) { // a busy machine may be electing a leader
		_, err := a.Do(ctx, state.Command{CreateVDI: &state.CreateVDI{Name: demoName, Size: demoBytes}})
		return err == nil || errors.Is(err, fs.ErrExist), err
	})
	return wrapFailure("create the VDI "+demoName, err)
}

// eventually asks until it is so; a node that does not answer is asked again, too. The pauses grow
// with the wait, so that the questions do not take a busy machine's time from the nodes.
func eventually(ctx context.Context, every time.Duration, ask func() (bool, error)) error {
	for began := time.Now(); ; {
		ok, err := ask()
		if ok {
			return nil
		}
		if ended := wait.Sleep(ctx, max(every, min(time.Since(began)/10, devLook))); ended != nil {
			return errors.Join(ended, err)
		}
	}
}

// wait returns when ctx ends or a node has stopped by itself, with why.
func (d *devCluster) wait(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	first := make(chan error, len(d.nodes))
	for _, n := range d.nodes {
		go func() { first <- n.Wait(ctx) }()
	}
	return <-first
}

// stop stops all nodes at once: on purpose, so that all are in sync when they start again.
func (d *devCluster) stop(ctx context.Context) error {
	if len(d.nodes) > 0 {
		d.nodes[0].LeaveTogether(ctx)
	}
	errs := make([]error, len(d.nodes))
	var wg sync.WaitGroup
	for i, n := range d.nodes {
		wg.Go(func() { errs[i] = n.Stop(ctx) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// welcome prints what to try. Every line can be pasted into another terminal.
func (s *shell) welcome(o *devOptions, keep bool) {
	where := o.dir + " (deleted on exit; --dir keeps it)"
	if keep {
		where = o.dir
	}
	s.printf("A cluster of %s is running with %d copies, in %s.\n", units.Count(o.nodes, "node", "nodes"), o.copies, where)
	s.printf("%s\n", o.admitted())
	s.printf("Every node exports every VDI over NBD. Try, in another terminal:\n\n")
	sheep, at := s.ownName(), o.addressFlags()
	uri := func(i int, export string) string {
		host := devHost(min(i, o.nodes-1))
		if o.nbdPort != 10809 {
			host = net.JoinHostPort(host, strconv.Itoa(o.nbdPort))
		}
		return "nbd://" + host + export
	}
	for _, line := range []string{
		"qemu-img info " + uri(0, "/"+demoName),
		"nbdinfo --list " + uri(1, ""),
		sheep + " status" + at,
		sheep + " node info" + at,
		sheep + " vdi list" + at,
		sheep + " vdi info " + demoName + at,
		"nbdcopy " + uri(2, "/"+demoName) + " " + demoName + ".img",
		sheep + " vdi snapshot " + demoName + ":empty" + at,
		sheep + " vdi tree" + at,
		sheep + " cluster check" + at,
	} {
		s.printf("    %s\n", line)
	}
	s.printf("\nThe status page is at http://%s:%d/\nCtrl-C stops the cluster.\n", devHost(0), o.port)
	s.out.Flush()
}

// ownName is how this program is called from another terminal.
func (s *shell) ownName() string {
	exe, err := os.Executable()
	switch {
	case err != nil:
		return "sheep"
	case strings.Contains(exe, string(filepath.Separator)+"go-build"):
		return "go run ./cmd/sheep"
	case !strings.ContainsRune(os.Args[0], filepath.Separator):
		return filepath.Base(os.Args[0]) // found through PATH
	}
	return exe
}

// addressFlags direct a command to this cluster. They begin with a space, if there are any.
func (o *devOptions) addressFlags() (flags string) {
	if o.port != defaultPort {
		flags = fmt.Sprintf(" -p %d", o.port)
	}
	if nodes.Configured().Own != nodes.Loopback { // commands would ask the machine's true cluster
		flags += " -a " + devHost(0)
	}
	return flags
}

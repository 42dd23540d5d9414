// Package setup turns a machine with the package into a member of a secure cluster.
//
// NewPlan examines the machine and changes nothing. It asks the cluster about a node that the
// machine has already (oldnode.go, member.go), or whether a new one could join (newnode.go).
// Plan.Apply then takes these steps:
//
//	format the blank drives ─▶ enter them in fstab ─▶ mount them ─▶ write sheep.conf
//	  ─▶ start the node ─▶ create or join the cluster ─▶ add the further drives
//
// Each step finds out from the machine itself whether it is still needed, so an interrupted setup
// is continued by repeating it. A drive is formatted only if it is blank, or if it holds nothing
// but the remains of this machine's interrupted mkfs.
package setup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/sheepdog-go/sheepdog/cluster/trust"
)

// dataDir is the node's first directory, as sheep.service has it.
const dataDir = "/var/lib/sheepdog"

// Request is what the operator asks for.
type Request struct {
	Drives     []string     // block devices
	Witness    bool         // the node only votes
	Listen     netip.Prefix // the node's address, or a subnet that has it; zero: choose one
	PeerListen string       // the daemon's --peer-listen; "": none
	Join       *trust.Token // nil: create a cluster, unless the node has one
	MayJoin    bool         // the plan is for a tool, which may add a token later
	Copies     int          // of a new cluster
	CopiesSet  bool         // the operator has named them, so an existing cluster must have as many

	// Choose asks which of several addresses the node shall use. nil: nobody can be asked.
	Choose func([]Address) (Address, error)
}

// Plan is what Apply will do.
type Plan struct {
	Drives  []*Drive `json:"drives"`
	Address string   `json:"address"` // host:port
	Options string   `json:"options"` // SHEEP_OPTIONS
	Cluster string   `json:"cluster"` // that the node belongs to already; "": none
	Notes   []string `json:"notes,omitempty"`

	request      Request
	configured   options  // SHEEP_OPTIONS before the setup
	found        contents // of the node's first directory
	caution      string   // precedes the advice to erase a node that its cluster may still need
	writeOptions bool
}

// NewPlan examines the machine. Its errors say what is in the way.
func NewPlan(ctx context.Context, r Request) (*Plan, error) {
	if os.Geteuid() != 0 {
		return nil, errors.New("this needs root")
	}
	if _, err := exec.LookPath("systemctl"); err != nil {
		return nil, errors.New("this needs systemd: without it, start a node with `sheep daemon`")
	}
	current, err := configuredOptions()
	if err != nil {
		return nil, err
	}
	p := &Plan{request: r, configured: current}
	if p.Drives, err = examineAll(ctx, r.Drives); err != nil {
		return nil, err
	}
	if err := p.findNode(ctx); err != nil {
		return nil, err
	}
	if err := p.checkFirstDirectory(); err != nil {
		return nil, err
	}
	if err := planDrives(p.Drives); err != nil {
		return nil, err
	}
	if err := p.planOptions(ctx); err != nil {
		return nil, err
	}
	if err := p.checkLostNode(ctx); err != nil {
		return nil, err
	}
	if err := p.checkMember(ctx); err != nil {
		return nil, err
	}
	return p, p.checkNetwork(ctx)
}

// checkFirstDirectory refuses a request without the drive that the node needs, or with one that
// would hide a node.
func (p *Plan) checkFirstDirectory() error {
	table, err := readFstab()
	mounted := isMountPoint(dataDir)
	switch {
	case err != nil:
		return err
	case len(p.Drives) > 0 && p.Cluster != "" && !mounted && p.nodeDrive() == nil:
		return p.inTheWay("which is on the system disk: to keep it, leave out --drive")
	case len(p.Drives) > 0 && p.Cluster != "" && p.nodeDrive() == nil:
		return fmt.Errorf("this machine has a node already: to add a drive, also name its first drive, which is mounted at %s", dataDir)
	case len(p.Drives) > 0:
	case table.source(dataDir) != "" && !mounted:
		return fmt.Errorf("%s names a drive for %s, which is not mounted: mount it, or delete that line", fstabFile, dataDir)
	case !p.request.Witness && !mounted && p.found.node == nil:
		return errors.New("name the node's drive with --drive, such as /dev/sdb (lsblk lists them), or use --witness")
	}
	return nil
}

// Formats reports whether a drive will be formatted.
func (p *Plan) Formats() bool {
	return slices.ContainsFunc(p.Drives, func(d *Drive) bool { return d.Step == Format })
}

// Print shows the plan to the operator.
func (p *Plan) Print(out io.Writer) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	for _, d := range p.Drives {
		fmt.Fprintf(w, "%s\t%s\n", d.Path, d.describe())
	}
	role := "a node"
	if p.request.Witness {
		role = "a witness"
	}
	fmt.Fprintf(w, "Node\trun %s at %s, also after a reboot\n", role, p.Address)
	if p.writeOptions {
		fmt.Fprintf(w, "Options\twrite to %s: %s\n", confFile, p.Options)
	}
	switch r := p.request; {
	case p.Cluster != "":
		fmt.Fprintf(w, "Cluster\tstay a member of %s\n", p.Cluster)
	case r.Join != nil:
		fmt.Fprintf(w, "Cluster\tjoin that of %s\n", r.Join.Addr)
	default:
		fmt.Fprintf(w, "Cluster\tcreate a new, secure one with --copies %d\n", r.Copies)
	}
	for _, note := range p.Notes {
		fmt.Fprintf(w, "Note\t%s\n", note)
	}
	return w.Flush()
}

// Apply carries the plan out, and reports each step to out.
func (p *Plan) Apply(ctx context.Context, out io.Writer) (Result, error) {
	if p.Formats() { // the token may have expired while the operator read the plan
		if err := p.checkNetwork(ctx); err != nil {
			return Result{}, err
		}
	}
	mounts := len(p.Drives) > 0 && p.Drives[0].Step == Mount
	for _, d := range p.Drives {
		if err := d.prepare(ctx, out); err != nil {
			return Result{}, fmt.Errorf("prepare %s: %w", d.Path, err)
		}
	}
	if mounts { // the drive's journal may have hidden a node, or its keys
		if err := p.findNode(ctx); err != nil {
			return Result{}, err
		}
	}
	if p.writeOptions {
		// A node that runs with the old options must not be mistaken for a started one later.
		if _, err := run(ctx, "systemctl", "stop", "sheep"); err != nil {
			return Result{}, err
		}
		if err := saveOptions(p.Options); err != nil {
			return Result{}, err
		}
	}
	fmt.Fprintln(out, "Starting the node")
	if _, err := run(ctx, "systemctl", "enable", "--now", "sheep"); err != nil {
		return Result{}, fmt.Errorf("%w; see journalctl -u sheep", err)
	}
	return p.enterCluster(ctx, out)
}

// run returns a program's output, or an error with its messages. After su, PATH may lack sbin.
func run(ctx context.Context, program string, args ...string) (string, error) {
	path, err := exec.LookPath(program)
	for _, dir := range []string{"/usr/sbin/", "/sbin/"} {
		if err != nil {
			path, err = exec.LookPath(dir + program)
		}
	}
	if err != nil {
		return "", fmt.Errorf("the program %s is not installed", program)
	}
	var errs strings.Builder
	cmd := exec.CommandContext(ctx, path, args...)
	cmd.Env, cmd.Stderr = append(os.Environ(), "LC_ALL=C"), &errs
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w: %s", program, strings.Join(args, " "), err, strings.Join(strings.Fields(errs.String()), " "))
	}
	return strings.TrimSpace(string(out)), nil
}

// readOptional takes a missing file for an empty one.
func readOptional(name string) (string, error) {
	b, err := os.ReadFile(name)
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return string(b), err
}

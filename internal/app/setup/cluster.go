package setup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/nodedir"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/nodes"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

const (
	stepTimeout = 2 * time.Minute
	retryPause  = 500 * time.Millisecond
)

// Result is how the cluster stands after the setup.
type Result struct {
	// Waits explains that the node is a member, but that its cluster has no quorum; "": it serves.
	Waits string
	// Lacking is how many more nodes with drives the cluster needs for its copies.
	Lacking int
	// Token lets them join. It is "" if the request had a token itself, or if none is lacking.
	Token manage.JoinToken
}

// retry repeats a step until it succeeds, for stepTimeout at most.
func retry(ctx context.Context, step func(context.Context) error) error {
	limited, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	var last error
	for {
		err := step(limited)
		if err == nil {
			return nil
		}
		if last == nil || limited.Err() == nil {
			last = err
		}
		if wait.Sleep(limited, retryPause) != nil {
			return errors.Join(context.Cause(ctx), last)
		}
	}
}

// enterCluster takes the steps that need the running node.
func (p *Plan) enterCluster(ctx context.Context, out io.Writer) (Result, error) {
	node := nodes.Admin(p.Address)
	defer func() { node.Close() }()
	if err := retry(ctx, func(ctx context.Context) error { _, err := node.Node(ctx); return err }); err != nil {
		return Result{}, fmt.Errorf("the node does not answer: %w; see journalctl -u sheep", err)
	}
	id, err := nodedir.ReadIdentity(dataDir, nil)
	if err == nil && id.Cluster == "" {
		err = p.createOrJoin(ctx, node, out)
	}
	if err != nil {
		return Result{}, err
	}
	fmt.Fprintln(out, "Waiting until the node is in service")
	var m *state.Map
	err = retry(ctx, func(ctx context.Context) (err error) {
		node.Close() // a connection from before the node had a certificate lacks root's rights
		node = nodes.Admin(p.Address)
		m, err = p.inService(ctx, node)
		return err
	})
	if err != nil && id.Formatted && ctx.Err() == nil {
		if st, down := node.ShortStatus(ctx); down == nil && st.Leader == "" {
			return p.withoutQuorum(ctx, err)
		}
	}
	if err != nil {
		return Result{}, notInService(err)
	}
	if err := p.checkJoined(ctx); err != nil {
		return Result{}, err
	}
	if err := p.request.checkCopies(m); err != nil {
		return Result{}, err
	}
	for i, d := range p.Drives {
		if i > 0 && !hasDrive(&id, d) {
			fmt.Fprintf(out, "Adding %s\n", d.Dir)
			if err := node.AddDisk(ctx, d.Dir); err != nil {
				return Result{}, err
			}
		}
	}
	if err := p.checkDrivesServe(); err != nil {
		return Result{}, err
	}
	return p.complete(ctx, node, m, out)
}

func notInService(why error) error {
	return fmt.Errorf("the node is not in service: %w; see journalctl -u sheep, and check that TCP ports 7000 and 7946 and UDP port 7946 are open between the nodes", why)
}

func hasDrive(node *nodedir.Identity, d *Drive) bool {
	return slices.ContainsFunc(node.Disks, func(k nodedir.Disk) bool { return k.UUID == d.holds.store })
}

// createOrJoin allows for an interrupted setup's request, which may still run or have succeeded.
func (p *Plan) createOrJoin(ctx context.Context, node *manage.Client, out io.Writer) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	doing, what, step := "Creating", "create", func() error { return p.format(ctx, node) }
	if token := p.request.Join; token != nil {
		doing, what, step = "Joining", "join", func() error { return node.Join(ctx, token.Text()) }
	}
	fmt.Fprintln(out, doing, "the cluster")
	err := step()
	for errors.Is(err, syscall.EBUSY) && wait.Sleep(ctx, retryPause) == nil {
		err = step()
	}
	if err != nil && !errors.Is(err, fs.ErrExist) && !errors.Is(err, state.ErrFormatted) {
		return fmt.Errorf("%s the cluster: %w", what, err)
	}
	return nil
}

func (p *Plan) format(ctx context.Context, node *manage.Client) error {
	return node.Format(ctx, manage.FormatRequest{Copies: p.request.Copies})
}

// inService returns the cluster map once the node serves. It completes a format that was cut off,
// after which the node's state is "joining". A node that does join a cluster refuses the format.
func (p *Plan) inService(ctx context.Context, node *manage.Client) (*state.Map, error) {
	st, err := node.ShortStatus(ctx)
	if err != nil {
		return nil, err
	}
	if (st.State == "unformatted" || st.State == "joining") && p.request.Join == nil {
		if id, err := nodedir.ReadIdentity(dataDir, nil); err == nil && !id.Formatted {
			return nil, errors.Join(errors.New(st.Text), p.format(ctx, node))
		}
	}
	if self, err := node.Node(ctx); err != nil {
		return nil, err
	} else if self.Self == nil || !self.Self.Lease || len(st.Pools) == 0 {
		return nil, errors.New(st.Text)
	}
	return node.Map(ctx)
}

// complete prepares for the nodes that are lacking, or waits for the health of a complete cluster.
func (p *Plan) complete(ctx context.Context, node *manage.Client, m *state.Map, out io.Writer) (r Result, err error) {
	st, err := node.ShortStatus(ctx)
	if err != nil {
		return r, err
	}
	copies := 0
	if i := slices.IndexFunc(st.Pools, func(p manage.Pool) bool { return p.Default }); i >= 0 {
		copies = st.Pools[i].Copies
	}
	storing, pair := countStoring(m)
	if pair && copies == 3 && len(m.VDIs) == 0 {
		fmt.Fprintln(out, "Two nodes and a witness keep 2 copies. If a third node with a drive follows, run: sheep cluster alter-copy --copies 3")
		if _, err := node.Observed(manage.Observer{Confirm: func(manage.Notice) error { return nil }}).SetDefaultCopies(ctx, manage.DefaultCopiesRequest{Copies: 2}); err != nil {
			return r, fmt.Errorf("change the number of copies: %w", err)
		}
		copies = 2
	}
	if r.Lacking = max(copies-storing, 0); r.Lacking > 0 {
		if p.request.Join == nil && st.Security != nil && st.Security.Step == state.RequireTLS.String() {
			r.Token, err = node.CreateJoinToken(ctx, manage.JoinTokenRequest{Uses: max(r.Lacking, 2)})
		}
		return r, err
	}
	fmt.Fprintln(out, "Waiting until the cluster is healthy")
	node.AwaitStatus(ctx, manage.WaitRequest{Seconds: int(stepTimeout.Seconds())}) // otherwise the doctor says why not
	return r, context.Cause(ctx)
}

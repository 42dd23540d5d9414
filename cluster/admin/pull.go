package admin

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/monitor"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

const (
	// offerWait is longer than the leader tries to complete a snapshot.
	offerWait = 75 * time.Second
	// A stream ends if the standby takes less than pullChunk bytes in pullStall. Until then the
	// stream keeps its snapshots from being freed.
	pullChunk = 256 << 10
	pullStall = 5 * time.Minute
	// pullLeaseEvery is how often a stream checks that its node is still part of the cluster.
	pullLeaseEvery = 10 * time.Second
)

// pulls serves the standby of a mirror set.
type pulls struct{ s *Server }

// routes serve the standby of a mirror set. They are not audited, since they repeat every few
// seconds and change nothing but the mirror's own snapshots. Refusals are.
func (p pulls) routes() []route {
	return []route{
		{pattern: "POST /v1/pull/{set}/offer", id: "offerRound", need: access.Client, harmless: true, strict: true, answer: p.postOffer, in: manage.OfferRequest{}, out: manage.Offer{},
			summary: "For the other site: take the next round of a mirror set, unless nothing has changed"},
		{pattern: "GET /v1/pull/{set}/stream", id: "streamRound", need: access.Client, strict: true, answer: p.getRoundStream, media: "application/octet-stream",
			summary: "For the other site: the changes of one VDI in a round",
			query:   []param{{"origin", "of the round's snapshot"}, {"base", "the origin of a snapshot that the caller has"}, {"from", "the first object"}}},
		{pattern: "POST /v1/pull/{set}/confirm", id: "confirmRound", need: access.Client, harmless: true, strict: true, answer: p.postConfirm, in: manage.ConfirmRequest{}, out: manage.Done{},
			summary: "For the other site: it has received a round, or has found a conflict"},
		{pattern: "POST /v1/pull/{set}/digests", id: "digestRound", need: access.Client, harmless: true, strict: true, answer: p.postDigests, in: manage.DigestRequest{}, out: manage.Digests{},
			summary: "For the other site: the digests of a range of one VDI in a round"},
		{pattern: "POST /v1/pull/{set}/blocks", id: "readRound", need: access.Client, harmless: true, strict: true, answer: p.postBlocks, in: manage.BlocksRequest{}, out: manage.Blocks{},
			summary: "For the other site: some blocks of one VDI in a round, for a repair"},
		{pattern: "POST /v1/written", id: "findWritten", need: access.Operator, harmless: true, strict: true, in: manage.WrittenRequest{}, out: manage.Written{},
			answer:  withBody(fanOutWait, func(_ context.Context, r manage.WrittenRequest) (any, error) { return p.written(r), nil }),
			summary: "For other nodes: which VDIs have blocks in the groups that this node is primary of"},
	}
}

// admit returns the newest map if the caller may pull the request's set.
func (p pulls) admit(r *http.Request) (*state.Map, error) {
	m, err := p.s.newest(r.Context())
	if err != nil {
		return nil, err
	}
	if err := p.s.mayMirror(r.Context(), r.PathValue("set")); err != nil {
		return nil, err
	}
	if p.s.can.Pull == nil {
		return nil, errors.New("this node has no access to the data of VDIs")
	}
	return m, nil
}

func (p pulls) postOffer(w http.ResponseWriter, r *http.Request) (any, error) {
	in := manage.OfferRequest{Set: r.PathValue("set")}
	if _, err := p.admit(r); err != nil {
		return nil, err
	}
	if err := body(w, r, &in); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeoutCause(r.Context(), offerWait, manage.ErrNoAnswer)
	defer cancel()
	return p.s.can.Pull.Offer(ctx, p.site(), in)
}

func (p pulls) postConfirm(w http.ResponseWriter, r *http.Request) (any, error) {
	in := manage.ConfirmRequest{Set: r.PathValue("set")}
	if _, err := p.admit(r); err != nil {
		return nil, err
	}
	if err := body(w, r, &in); err != nil {
		return nil, err
	}
	return manage.Done{OK: true}, p.s.can.Pull.Confirm(r.Context(), p.site(), in)
}

func (p pulls) postDigests(w http.ResponseWriter, r *http.Request) (any, error) {
	return compared(p, w, r, manage.DigestRequest{Set: r.PathValue("set")}, manage.PullComparer.Digests)
}

func (p pulls) postBlocks(w http.ResponseWriter, r *http.Request) (any, error) {
	return compared(p, w, r, manage.BlocksRequest{Set: r.PathValue("set")}, manage.PullComparer.Blocks)
}

// compared answers a request of the other site's comparison.
func compared[In, Out any](p pulls, w http.ResponseWriter, r *http.Request, in In,
	answer func(manage.PullComparer, context.Context, *state.Map, In) (Out, error)) (any, error) {
	m, err := p.admit(r)
	if err == nil {
		err = body(w, r, &in)
	}
	if err != nil {
		return nil, err
	}
	source, ok := p.s.can.Pull.(manage.PullComparer)
	if !ok {
		return nil, errors.New("this node cannot compare VDIs")
	}
	ctx, cancel := context.WithTimeoutCause(r.Context(), offerWait, manage.ErrNoAnswer)
	defer cancel()
	return answer(source, ctx, m, in)
}

func (p pulls) getRoundStream(w http.ResponseWriter, r *http.Request) (any, error) {
	var in manage.StreamRequest
	m, err := p.admit(r)
	if err == nil {
		err = bind(r, &in)
	}
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancelCause(r.Context())
	defer cancel(nil)
	go func() { // so that the standby continues with another node
		for wait.Sleep(ctx, pullLeaseEvery) == nil {
			if !p.s.node.Self().Lease {
				cancel(manage.ErrStarting)
			}
		}
	}()
	out := &pullWriter{w: w}
	defer http.NewResponseController(w).SetWriteDeadline(time.Time{})
	if err := p.s.can.Pull.Stream(ctx, m, in, out); err != nil && !out.begun {
		return nil, err
	}
	return streamed{}, nil
}

// pullWriter sends each write at once, and gives up on a receiver that has stalled.
type pullWriter struct {
	w     http.ResponseWriter
	begun bool
}

func (p *pullWriter) Write(b []byte) (n int, err error) {
	if !p.begun {
		p.w.Header().Set("Content-Type", "application/octet-stream")
		p.begun = true
	}
	control := http.NewResponseController(p.w)
	for chunk := range slices.Chunk(b, pullChunk) {
		control.SetWriteDeadline(time.Now().Add(pullStall))
		sent, err := p.w.Write(chunk)
		if n += sent; err != nil {
			return n, err
		}
	}
	return n, control.Flush()
}

func (p pulls) site() manage.PullSite {
	return manage.PullSite{Cluster: ownRights(p), Unwritten: p.unwritten}
}

// ownRights is the cluster as the node itself may see and change it.
type ownRights struct{ s *Server }

func (o ownRights) Map(ctx context.Context) (*state.Map, error)              { return o.s.newest(ctx) }
func (o ownRights) Family(ctx context.Context, _ string) (*state.Map, error) { return o.Map(ctx) }

func (o ownRights) FamilyAfter(ctx context.Context, _ string, index uint64) (*state.Map, error) {
	if err := o.s.node.Wait(ctx, index+1); err != nil {
		return nil, errors.Join(context.Cause(ctx), err)
	}
	return o.s.node.Map(), nil
}

func (o ownRights) Propose(ctx context.Context, cmd *state.Command) (state.Result, error) {
	return o.s.agree(ctx, cmd)
}

func (p pulls) written(r manage.WrittenRequest) (w manage.Written) {
	if p.s.can.Written != nil {
		w.Vids, w.Groups = p.s.can.Written(r.Vids)
	}
	return w
}

// unwritten asks the primaries about the layers of VDIs. A VDI counts as written unless every group
// of its pool has answered.
func (p pulls) unwritten(ctx context.Context, m *state.Map, vdis []*state.VDI) map[uint32]bool {
	var q manage.WrittenRequest
	for _, v := range vdis {
		q.Vids = append(q.Vids, v.Vid)
	}
	ctx, cancel := context.WithTimeout(ctx, fanOutWait)
	defer cancel()
	var mu sync.Mutex
	written, examined := map[uint32]bool{}, map[state.GroupID]bool{}
	monitor.Each(monitor.NodesOf(m), func(_ int, n *manage.Node) {
		var w manage.Written
		if n.ID == p.s.node.ID() {
			w = p.written(q)
		} else if n.Primaries > 0 {
			w, _ = p.s.peer(n.Addr()).Written(ctx, q) // its groups stay unexamined
		}
		mu.Lock()
		defer mu.Unlock()
		for _, vid := range w.Vids {
			written[vid] = true
		}
		for _, id := range w.Groups {
			examined[id] = true
		}
	})
	clean := map[uint32]bool{}
	for _, v := range vdis {
		clean[v.Vid] = !written[v.Vid] && v.Fill == nil && m.TransferOf(v.Root) == nil &&
			!slices.ContainsFunc(m.PoolGroups(v.Pool), func(g *state.Group) bool { return !examined[g.ID] })
	}
	return clean
}

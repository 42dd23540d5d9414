package node

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/consensus"
	"github.com/sheepdog-go/sheepdog/cluster/rescue"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// surveyTimeout is how long a node may take to answer before it counts as lost.
const surveyTimeout = 3 * time.Second

// rescueRequest is the body of wire.KindRescue.
type rescueRequest struct {
	Op      string       `json:"op"`
	From    string       `json:"from"`            // UUID of the node that asks
	Cluster string       `json:"cluster"`         // its cluster
	After   uint64       `json:"after,omitempty"` // opReport: list layers newer than this index
	Plan    *rescue.Plan `json:"plan,omitempty"`  // opPlan
}

const (
	opReport  = "report"
	opPreview = "preview" // to the node with the newest log
	opPlan    = "plan"
	opCancel  = "cancel"
)

// rescueAnswer has the fields that its request asked for, or a refusal.
type rescueAnswer struct {
	Code    state.Code     `json:"code,omitempty"`
	Error   string         `json:"error,omitempty"`
	Report  rescue.Report  `json:"report,omitzero"`
	Preview rescue.Preview `json:"preview,omitzero"`
	Plan    *rescue.Plan   `json:"plan,omitempty"`
}

// answer handles wire.KindRescue.
func (r *rescuer) answer(ctx context.Context, _ wire.Header, meta []byte) (wire.Status, []byte) {
	var q rescueRequest
	if err := json.Unmarshal(meta, &q); err != nil {
		return wire.StatusInvalid, []byte(err.Error())
	}
	a, err := r.do(ctx, &q)
	if refusal, ok := errors.AsType[*state.Error](err); ok {
		a, err = rescueAnswer{Code: refusal.Code, Error: refusal.Text}, nil
	}
	var b []byte
	if err == nil {
		b, err = json.Marshal(&a)
	}
	if err != nil {
		return wire.StatusFailed, []byte(err.Error())
	}
	return wire.StatusOK, b
}

func (r *rescuer) do(ctx context.Context, q *rescueRequest) (a rescueAnswer, err error) {
	switch {
	case q.Op == opReport:
		a.Report, err = r.report(q)
	case q.Cluster == "" || q.Cluster != r.n.Cluster():
		err = rescue.Refuse(state.Stale, "node %s belongs to cluster %q: see `sheep status`", r.n.addr, r.n.Cluster())
	case q.Op == opPreview:
		a.Preview, a.Plan, err = r.preview(ctx, false)
	case q.Op == opPlan:
		err = r.savePlan(q.Cluster, q.Plan)
	case q.Op == opCancel:
		err = r.cancel()
	default:
		err = rescue.Refuse(state.Invalid, "there is no rescue request %.20q", q.Op)
	}
	return a, err
}

// ask sends a request to a node, which may be this one.
func (r *rescuer) ask(ctx context.Context, p rescue.Peer, q rescueRequest) (a rescueAnswer, err error) {
	q.From, q.Cluster = r.n.UUID(), r.n.Cluster()
	if p.UUID == q.From {
		return r.do(ctx, &q)
	}
	b, err := json.Marshal(&q)
	if err != nil {
		return a, err
	}
	h, meta, err := r.n.port.peers.Do(ctx, p.Addr, wire.Header{Kind: wire.KindRescue}, b)
	if err == nil && h.Status != wire.StatusOK {
		err = fmt.Errorf("%s: %.300s", h.Status, meta)
	}
	if err == nil {
		err = json.Unmarshal(meta, &a)
	}
	if err != nil {
		return a, fmt.Errorf("query node %s: %w", p.Addr, err)
	}
	if a.Code != state.OK {
		return a, rescue.Refuse(a.Code, "%s", a.Error)
	}
	return a, nil
}

func (r *rescuer) report(q *rescueRequest) (rescue.Report, error) {
	n, f, m := r.n, r.file.Load(), r.n.Map()
	asker, committed := m.NodeByUUID(q.From), n.cons.Committed()
	rep := rescue.Report{UUID: n.UUID(), Addr: n.addr, Cluster: n.Cluster(), Lease: n.Leased(), End: n.cons.End(),
		Applied: committed.Index, Marks: committed.Marks, Plan: f.Plan, Left: r.parked, Superseded: f.Successor != nil,
		Rescues: m.Rescues, Member: asker != nil && !asker.Removed, Now: time.Now(), Level: m.Level(), Outlived: f.Outlived}
	if served := r.served.Load(); served != nil {
		rep.Served = *served
	}
	if rep.Member && q.Cluster != rep.Cluster {
		rep.Needed = rescue.Needed(m, asker.ID)
	}
	if f.Switch != nil {
		return rep, rescue.Refuse(state.Busy, "node %s is joining a rescued cluster", n.addr)
	}
	if q.After > 0 && q.Cluster == rep.Cluster && !n.Replacing() { // which has no drives yet
		if err := n.stores.open(rep.Cluster); err != nil {
			return rep, err
		}
		rep.Layers = layersAfter(n.stores.all(), q.After)
	}
	rep.LostDrive = r.lostCopies()
	return rep, nil
}

// layersAfter lists the data of VDIs that were created after a raft index.
func layersAfter(stores []*objstore.Store, index uint64) (list []state.Layer) {
	bytes := map[state.Layer]uint64{}
	for _, st := range stores {
		for _, id := range st.Groups() {
			st.Group(id).UsedAll(func(vid objstore.Vid, u objstore.Usage) bool {
				if u.Gen > index {
					bytes[state.Layer{Vid: vid, Gen: u.Gen}] += uint64(u.Present) * objstore.BlockSize
				}
				return true
			})
		}
	}
	for l, n := range bytes {
		l.Bytes = n
		list = append(list, l)
	}
	slices.SortFunc(list, func(a, b state.Layer) int { return cmp.Or(cmp.Compare(a.Gen, b.Gen), cmp.Compare(a.Vid, b.Vid)) })
	return list
}

// collect returns the reports of those peers that answer and belong to any history of this cluster.
// A peer without a UUID stands for whichever node has its address. The error is about nodes that
// are alive and give no report; the other reports are returned with it.
func (r *rescuer) collect(ctx context.Context, peers []rescue.Peer, after uint64) (list []rescue.Report, err error) {
	return r.collectIf(ctx, peers, after, func(cluster string) bool { return state.BaseIdentity(cluster) == state.BaseIdentity(r.n.Cluster()) })
}

func (r *rescuer) collectIf(ctx context.Context, peers []rescue.Peer, after uint64, wanted func(cluster string) bool) (list []rescue.Report, err error) {
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	answers, errs := make([]rescueAnswer, len(peers)), make([]error, len(peers))
	var wg sync.WaitGroup
	for i, p := range peers {
		wg.Go(func() {
			switch who, ok := r.who(ctx, p); {
			case !ok || !wanted(who.Cluster):
			case who.Level < state.OldestLevel:
				errs[i] = rescue.Refuse(state.Wrong, "node %s runs an older release: install this one there first", p.Addr)
			default:
				answers[i], errs[i] = r.ask(ctx, p, rescueRequest{Op: opReport, After: after})
			}
		})
	}
	wg.Wait()
	for i, a := range answers {
		if errs[i] == nil && a.Report.UUID != "" && !slices.ContainsFunc(list, func(o rescue.Report) bool { return o.UUID == a.Report.UUID }) {
			list = append(list, a.Report)
		}
	}
	return list, cmp.Or(errs...)
}

// who asks a question that every release understands. It is false if the peer is not there.
func (r *rescuer) who(ctx context.Context, p rescue.Peer) (w wire.Who, ok bool) {
	if p.UUID == r.n.UUID() {
		return wire.Who{UUID: p.UUID, Cluster: r.n.Cluster(), Level: state.NewestLevel}, true
	}
	h, meta, err := r.n.port.peers.Do(ctx, p.Addr, wire.Header{Kind: wire.KindWho}, nil)
	return w, err == nil && h.Status == wire.StatusOK && w.Parse(meta) == nil && (p.UUID == "" || p.UUID == w.UUID)
}

// peers lists this node and all others that it has an address of. Any source may be out of date,
// so a node can appear with several addresses.
func (r *rescuer) peers(m *state.Map) []rescue.Peer {
	list := []rescue.Peer{{UUID: r.n.UUID(), Addr: r.n.addr}}
	seen := map[string]bool{r.n.addr: true}
	add := func(addr string) {
		if !seen[addr] && addr != "" {
			seen[addr], list = true, append(list, rescue.Peer{Addr: addr})
		}
	}
	for _, n := range m.Nodes {
		if !n.Removed {
			add(n.Addr)
		}
	}
	for _, s := range r.n.cons.Servers() {
		add(s.Addr)
	}
	for _, met := range r.n.joiner.gossip.Met() {
		add(met.Addr)
	}
	f := r.file.Load()
	if f.Plan != nil {
		for _, p := range f.Plan.Survivors {
			add(p.Addr)
		}
	}
	if f.Successor != nil {
		add(f.Successor.Addr)
	}
	for _, addr := range r.cfg.seeds() {
		add(addr)
	}
	return list
}

// surveyOf keeps the reports of those nodes that a replayed log lists.
//
// It leaves out a node that has lost its own log after applying more than this one holds. That
// node's data is ahead of the map (R27), and would overwrite the copies that fit the map. The
// rescue gives it up, so it can return only as a diverged node. The same holds for a node whose
// history the log contradicts (L1).
func surveyOf(stored *consensus.Stored, reports []rescue.Report) *rescue.Survey {
	s := &rescue.Survey{Map: stored.Map}
	for _, server := range stored.Servers {
		if server.Voter {
			s.Voters = append(s.Voters, server.UUID)
		}
	}
	for _, n := range stored.Map.Nodes {
		i := slices.IndexFunc(reports, func(rep rescue.Report) bool { return rep.UUID == n.UUID })
		if i < 0 || n.Removed || reports[i].End.Index == 0 && reports[i].Applied > stored.Index {
			continue
		}
		if reports[i].End.Index != stored.Index && !stored.Map.History().Contains(reports[i].History()) {
			continue
		}
		s.Reports = append(s.Reports, reports[i])
	}
	return s
}

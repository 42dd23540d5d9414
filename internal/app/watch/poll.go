package watch

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
)

// NoNodeAnswers is the code of the one finding that the watcher makes itself.
const NoNodeAnswers health.Code = "no-node-answers"

const (
	// statusTimeout bounds the wait for a status. The node itself waits for nodes that are silent.
	statusTimeout     = 15 * time.Second
	assessmentTimeout = 5 * time.Second
	// askedMax is how many nodes are asked at once when the usual one fails.
	askedMax = 8
)

// Members are the nodes that a cluster had in service.
type Members struct {
	Cluster string   `json:"cluster,omitempty"`
	Addrs   []string `json:"addrs,omitempty"`
}

// Observation is the result of one poll.
type Observation struct {
	Node     string // that answered
	Serves   bool   // that node serves, so it knows all findings
	Status   string
	Findings []health.Finding
	Members  Members // without addresses unless the node serves
}

// Poller asks any node that serves. It stays with that node, and keeps its connection, because
// each login to a secure cluster is recorded in the audit log.
type Poller struct {
	Addrs []string // that the user has named
	Dial  func(addr string) *manage.Client

	timeout time.Duration // 0: statusTimeout
	usual   *manage.Client
	silent  time.Time // since when no node has answered
}

// answer is one node's status.
type answer struct {
	client *manage.Client
	status manage.Status
	err    error
}

func (p *Poller) ask(ctx context.Context, c *manage.Client, known Members) answer {
	limited, cancel := context.WithTimeout(ctx, cmp.Or(p.timeout, statusTimeout))
	defer cancel()
	st, err := c.Status(limited)
	// Only a node that is known to be of this cluster may answer without naming it.
	if err != nil && limited.Err() != nil && ctx.Err() == nil && (c == p.usual || slices.Contains(p.Addrs, c.Addr())) {
		if last, ok := lastAssessment(ctx, c); ok {
			st, err = last, nil
			st.Cluster = known.Cluster
		}
	}
	if err == nil && st.Cluster != known.Cluster && !slices.Contains(p.Addrs, c.Addr()) {
		err = fmt.Errorf("%s no longer belongs to this cluster", c.Addr())
	}
	return answer{c, st, err}
}

// lastAssessment is for a node that is too busy for a status. It answers at once with the findings
// of its metrics, which lack remedies.
func lastAssessment(ctx context.Context, c *manage.Client) (st manage.Status, ok bool) {
	ctx, cancel := context.WithTimeout(ctx, assessmentTimeout)
	defer cancel()
	err := c.Call(ctx, http.MethodGet, "/v1/findings", nil, &st) // the fields have the names of a status
	st.State = st.Is.State()
	return st, err == nil
}

// rank is 2 for a node that serves, 1 for another node that answers, and else 0.
func (a answer) rank() int {
	apart := []manage.Condition{manage.Unformatted, manage.Superseded, manage.Rescuing, manage.Forked, manage.LevelTooOld, manage.Joining, manage.ShuttingDown,
		manage.NoRoomToVote, manage.NoMajority, manage.CutOff, manage.Electing}
	switch {
	case a.client == nil || a.err != nil:
		return 0
	case a.status.Survives == nil && slices.Contains(apart, a.status.Is):
		return 1
	}
	return 2
}

// Poll implements Config.Poll.
func (p *Poller) Poll(ctx context.Context, known Members) Observation {
	var best answer
	if p.usual != nil {
		best = p.ask(ctx, p.usual, known)
	}
	if best.rank() < 2 {
		best = p.search(ctx, best, known)
	}
	if p.usual = best.client; best.err == nil {
		p.silent = time.Time{}
		return best.observation()
	}
	p.Close()
	p.silent = cmp.Or(p.silent, time.Now())
	return Observation{Status: "unknown: " + best.err.Error(), Members: Members{Cluster: known.Cluster}, Findings: []health.Finding{{
		Key: health.Key{Code: NoNodeAnswers}, Severity: health.Critical, Since: p.silent, Text: "no node gives its status to the watcher",
		Remedies: health.Advice("check the nodes, the network to them, and the watcher's token")}}}
}

// search returns the best answer of all nodes, or best if none is better.
func (p *Poller) search(ctx context.Context, best answer, known Members) answer {
	var addrs []string
	for _, addr := range slices.Concat(p.Addrs, known.Addrs) {
		if !slices.Contains(addrs, addr) && (best.rank() == 0 || addr != best.client.Addr()) {
			addrs = append(addrs, addr)
		}
	}
	for batch := range slices.Chunk(addrs, askedMax) {
		ctx, found := context.WithCancel(ctx)
		answers := make([]answer, len(batch))
		var wg sync.WaitGroup
		for i, addr := range batch {
			wg.Go(func() {
				if answers[i] = p.ask(ctx, p.Dial(addr), known); answers[i].rank() == 2 {
					found()
				}
			})
		}
		wg.Wait()
		found()
		for _, a := range answers {
			if best.client == nil || a.rank() > best.rank() {
				a, best = best, a
			}
			if a.client != nil {
				a.client.Close()
			}
		}
		if best.rank() == 2 {
			break
		}
	}
	return best
}

// Close lets the connection go.
func (p *Poller) Close() {
	if p.usual != nil {
		p.usual.Close()
		p.usual = nil
	}
}

func (a answer) observation() Observation {
	st := a.status
	o := Observation{Node: a.client.Addr(), Serves: a.rank() == 2, Status: st.Text, Findings: st.Findings, Members: Members{Cluster: st.Cluster}}
	if o.Serves && len(st.Epochs) > 0 {
		for _, n := range st.Epochs[0].Nodes { // HOST:PORT:VNODES
			o.Members.Addrs = append(o.Members.Addrs, n[:max(0, strings.LastIndex(n, ":"))])
		}
	}
	return o
}

package consensus

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// Maps at the same index are equal to the byte on all nodes, whatever their release. Each node
// checks that by comparing digests with the voters. On a quiet cluster the current maps have the
// same index. On a busy one they rarely do, so every node also keeps its checkpoint: the first map
// at or beyond the latest multiple of checkpointEvery.
const (
	checkpointEvery = 64
	// A digest is computed again after this long, since memory can change a map that raft does not.
	digestAgeMax = 10 * time.Minute
	// A digest encodes the whole map. Answers to other nodes get 1/digestRest of one processor.
	digestRest    = 100
	reportTimeout = 5 * time.Second
)

// question is the body of wire.KindReport, in JSON.
type question struct {
	Indexes []uint64 `json:"indexes"`          // of the maps whose digests are wanted
	Urgent  bool     `json:"urgent,omitempty"` // the asker has seen a difference
}

// report is the answer, in JSON.
type report struct {
	UUID      string            `json:"uuid"`
	Fetching  bool              `json:"fetching,omitempty"`
	LastIndex uint64            `json:"lastIndex"`
	Servers   []Server          `json:"servers"`
	Digests   map[uint64]string `json:"digests"` // for those of the indexes whose maps it has
}

// digests remembers the newest digests, and limits the time spent on new ones.
type digests struct {
	mu   sync.Mutex // held while one is computed, so that many questions cost no more than one
	list [2]digest
	next time.Time // before this, only urgent ones are computed
}

type digest struct {
	index uint64
	sum   string
	at    time.Time
}

// of returns the digest of m. It returns "" if that has to be computed, is not urgent, and digests
// have used up their share of the time.
func (d *digests) of(m *state.Map, urgent bool) string {
	d.mu.Lock()
	defer d.mu.Unlock()
	start := time.Now()
	for i, x := range d.list {
		if x.index == m.Index && x.sum != "" && start.Sub(x.at) < digestAgeMax {
			d.list[0], d.list[i] = x, d.list[0]
			return x.sum
		}
	}
	if !urgent && start.Before(d.next) {
		return ""
	}
	h := sha256.New()
	if err := state.WriteMap(h, m); err != nil {
		fmt.Fprint(h, err) // a map that cannot be written differs from the others
	}
	d.next = start.Add(digestRest * time.Since(start))
	d.list[0], d.list[1] = digest{m.Index, hex.EncodeToString(h.Sum(nil)[:16]), start}, d.list[0]
	return d.list[0].sum
}

// comparable returns the maps that other nodes may have too, the newer first.
func (c *Consensus) comparable() (list []*state.Map) {
	for _, m := range []*state.Map{c.Map(), c.fsm.checkpoint.Load()} {
		if m != nil && m.Index > 0 && !slices.Contains(list, m) {
			list = append(list, m)
		}
	}
	return list
}

// Report answers wire.KindReport.
func (c *Consensus) Report(body []byte) ([]byte, error) {
	var q question
	if err := json.Unmarshal(body, &q); err != nil {
		return nil, fmt.Errorf("decode a request for a report: %w", err)
	}
	if q.Indexes == nil {
		return nil, errors.New("a request for a report has no list of indexes")
	}
	r := report{UUID: c.cfg.UUID, Fetching: c.Fetching(), LastIndex: c.raft.LastIndex(), Servers: c.Servers(),
		Digests: map[uint64]string{}}
	for _, m := range c.comparable() {
		if r.Fetching || !slices.Contains(q.Indexes, m.Index) {
			continue
		}
		if sum := c.digest.of(m, q.Urgent); sum != "" {
			r.Digests[m.Index] = sum
			break
		}
	}
	return json.Marshal(&r)
}

func (c *Consensus) askReport(ctx context.Context, p Peer, q question) (r report, err error) {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	body, err := json.Marshal(q)
	if err != nil {
		return r, err
	}
	h, body, err := c.cfg.Peers.Do(ctx, p.Addr, wire.Header{Kind: wire.KindReport}, body)
	switch {
	case err != nil:
		return r, err
	case h.Status != wire.StatusOK:
		return r, fmt.Errorf("node %s: %s: %s", p.Addr, h.Status, body)
	}
	if err = json.Unmarshal(body, &r); err == nil && r.UUID != p.UUID {
		err = fmt.Errorf("another node answers at %s", p.Addr)
	}
	return r, err
}

// Comparison is the result of comparing this node's map with the voters' maps.
type Comparison struct {
	Index     uint64   // of the newest map that differed
	Equal     []string // addresses of the voters that have this node's map
	Different []string // and of those that have another at the same index
	// Outvoted says that a majority of the voters agree on a map that is not this node's.
	Outvoted bool
	// Confirmed says that a majority of the voters, which may include this node, have its map.
	Confirmed bool
}

// Compare compares this node's map with those of the voters that can be reached. Voters that run an
// older release, or have no map at the same index just now, are in neither list.
func (c *Consensus) Compare(ctx context.Context) Comparison {
	cmp := c.compare(ctx, false)
	if len(cmp.Different) > 0 && !cmp.Outvoted && !cmp.Confirmed {
		cmp = c.compare(ctx, true)
	}
	return cmp
}

func (c *Consensus) compare(ctx context.Context, urgent bool) (cmp Comparison) {
	own, voters := map[uint64]*state.Map{}, c.Voters()
	indexes := []uint64{}
	for _, m := range c.comparable() {
		own[m.Index], indexes = m, append(indexes, m.Index)
	}
	peers := slices.DeleteFunc(c.cfg.Others(), func(p Peer) bool { return !slices.Contains(voters, p.UUID) })
	reports := make([]report, len(peers))
	var wg sync.WaitGroup
	for i, p := range peers {
		wg.Go(func() {
			if r, err := c.askReport(ctx, p, question{indexes, urgent}); err == nil {
				reports[i] = r
			}
		})
	}
	wg.Wait()
	votes := map[digest]int{}
	for i, r := range reports {
		for _, index := range indexes {
			sum, ok := r.Digests[index]
			if !ok {
				continue
			}
			if sum == c.digest.of(own[index], true) {
				cmp.Equal = append(cmp.Equal, peers[i].Addr)
				break
			}
			cmp.Different, cmp.Index = append(cmp.Different, peers[i].Addr), max(cmp.Index, index)
			other := digest{index: index, sum: sum}
			votes[other]++
			cmp.Outvoted = cmp.Outvoted || votes[other] > len(voters)/2
			break
		}
	}
	same := len(cmp.Equal)
	if slices.Contains(voters, c.cfg.UUID) {
		same++
	}
	cmp.Confirmed = same > len(voters)/2
	return cmp
}

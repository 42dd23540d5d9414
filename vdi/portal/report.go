package portal

import (
	"context"
	"crypto/rand"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

const (
	// reportExportsMax bounds a report. With long names of 32 hosts each, it then has 7 MB.
	reportExportsMax = 1000
	// reportHostsMax bounds it further, to about 500 kB.
	reportHostsMax = 2000
	// proposeTimeout is how long one attempt to propose a command may take.
	proposeTimeout = 5 * time.Second
)

// reported is what the map has of a node's part in an export.
func reported(x *state.Export, id state.NodeID) state.PathReport {
	r := state.PathReport{UUID: x.UUID}
	if slot := x.Slot(id); slot >= 0 {
		r.Fault = x.Faults[slot]
		for _, h := range x.Hosts {
			if h.Paths[slot] {
				r.Hosts = append(r.Hosts, h.NQN)
			}
		}
	}
	return r
}

// report sends the first of the reports that are due. It repeats that same command until the map
// shows its outcome, because a report that arrived after a later one could hide a host that has a
// turn (NV9). p.mu is held.
func (p *Portal) report(by state.Member, due []state.PathReport) {
	p.reporting = map[string]state.PathReport{}
	cmd := &state.Command{ID: rand.Text(), Time: time.Now(), ReportPaths: &state.ReportPaths{By: by}}
	for i, hosts := 0, 0; i < min(len(due), reportExportsMax) && hosts < reportHostsMax; i++ {
		hosts += len(due[i].Hosts) + len(due[i].News)
		p.reporting[due[i].UUID], cmd.ReportPaths.Exports = due[i], due[:i+1]
	}
	p.wg.Go(func() {
		if !propose(p.ctx, p.cfg.Node, by, cmd) {
			wait.Sleep(p.ctx, retryPause)
		}
		p.mu.Lock()
		p.reporting = nil
		p.mu.Unlock()
		p.poke()
	})
}

// propose repeats a command until the map shows its outcome, or its incarnation is over. It reports
// whether the command was carried out.
func propose(ctx context.Context, n Node, by state.Member, cmd *state.Command) bool {
	for ; ctx.Err() == nil && n.Map().Intact(by); wait.Sleep(ctx, retryPause) {
		try, cancel := context.WithTimeout(ctx, proposeTimeout)
		r, err := n.Propose(try, cmd)
		if err == nil {
			_, err = client.WaitFor(try, n, func(m *state.Map) bool { return m.Index >= r.Index })
		}
		if cancel(); err == nil {
			return r.Err() == nil
		}
	}
	return false
}

// Announce returns when the cluster map has the address at which a node serves NVMe/TCP, or when
// ctx ends. Every node calls it: addr is "" for one that does not serve, and may have done so.
func Announce(ctx context.Context, n Node, addr string) {
	for ; ; wait.Sleep(ctx, retryPause) {
		var self state.Member
		m, err := client.WaitFor(ctx, n, func(m *state.Map) bool {
			self = n.Self()
			return m.Intact(self) && (m.Node(self.Node).Portal == addr || m.Formatted())
		})
		if err != nil || ctx.Err() != nil || m.Node(self.Node).Portal == addr {
			return
		}
		propose(ctx, n, self, &state.Command{ID: rand.Text(), Time: time.Now(), SetPortal: &state.SetPortal{By: self, Addr: addr}})
	}
}

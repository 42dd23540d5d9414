package node

import (
	"context"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// announcePause is the time between two attempts of announce.
const announcePause = time.Second

// Name is Config.Name.
func (n *Node) Name() string { return n.cfg.Name }

// announce runs once per process. When the node is in service, it deletes the restart ticket that
// an older program may have left, and puts the node's name into the map.
func (n *Node) announce() {
	sub := n.cons.Subscribe()
	defer sub.Cancel()
	for returned := false; ; {
		m, self := n.Map(), n.Self()
		var cmd state.Command
		switch {
		case !m.Served() || !m.InService(self):
		case !returned && m.Ticket(self.Node) != nil:
			cmd.DeleteVDI = &state.DeleteVDI{Name: state.TicketName(self.Node), Purge: true}
		case n.cfg.Name == "" || m.Node(self.Node).Name == n.cfg.Name:
			return
		default:
			cmd.NameNode = &state.NameNode{By: self, To: n.cfg.Name}
		}
		if cmd.DeleteVDI != nil || cmd.NameNode != nil {
			res, err := n.proposeOnce(&cmd)
			returned = returned || err == nil // also if it is refused: somebody uses that VDI
			if (err != nil || res.Code != state.OK) && wait.Sleep(n.life.ctx, announcePause) != nil {
				return
			}
			continue
		}
		select {
		case <-sub.C:
		case <-n.life.ctx.Done():
			return
		}
	}
}

func (n *Node) proposeOnce(cmd *state.Command) (state.Result, error) {
	ctx, cancel := context.WithTimeout(n.life.ctx, registerTimeout)
	defer cancel()
	cmd.Time = time.Now()
	return n.Propose(ctx, cmd)
}

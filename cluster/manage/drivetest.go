package manage

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// A node notices that a drive has died only when it writes to it. So an operation that gives up one
// node's copies first has the other nodes test their drives.

// driveNewsWait is how long the cluster gets to learn of a drive that a test has found dead.
const driveNewsWait = 2 * time.Second

// TestDrives is Nodes, but has each node write and sync a few blocks on each of its drives, and
// sets Node.DriveFault where that fails. A node of release 0.11 answers without a test.
func (c *Client) TestDrives(ctx context.Context) ([]Node, error) {
	return fetch[[]Node](ctx, c, http.MethodGet, "/v1/nodes?test-drives=1", nil)
}

// testedNodes is Reports.Nodes with a test of the drives, if Reports can do that.
func (m *Manager) testedNodes(ctx context.Context) ([]Node, error) {
	if r, ok := m.Reports.(interface {
		TestDrives(context.Context) ([]Node, error)
	}); ok {
		return r.TestDrives(ctx)
	}
	return m.Reports.Nodes(ctx)
}

func driveFaultText(m *state.Map, n Node) string {
	return fmt.Sprintf("node %s cannot be relied on: %s", m.NodeName(n.ID), n.DriveFault)
}

// checkOtherDrives refuses the removal of a node while another one fails the test of its drives. A
// drive that its node has since marked as failed is not tested again: the health model judges it.
func (m *Manager) checkOtherDrives(ctx context.Context, now *state.Map, id state.NodeID) error {
	for again := false; m.Reports != nil; again = true {
		nodes, err := m.testedNodes(ctx)
		i := slices.IndexFunc(nodes, func(n Node) bool { return n.ID != id && n.DriveFault != "" })
		if err != nil || i < 0 {
			return err
		}
		if again {
			return Refuse(syscall.EBUSY, "", "%s; repair that drive, or restart its node", driveFaultText(now, nodes[i]))
		}
		if err := wait.Sleep(ctx, driveNewsWait); err != nil {
			return err
		}
	}
	return nil
}

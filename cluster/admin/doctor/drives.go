package doctor

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/monitor"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// ProbeBusy is the fault of a drive that another examination is still testing.
const ProbeBusy = "an earlier test write has not finished"

const (
	// skipLinks in DoctorRequest.Skip leaves out the network probes. Release 0.11 ignores it.
	skipLinks = "links"

	// driveTestWait has room for the pings of a node of release 0.11 to neighbours that are down.
	driveTestWait = 25 * time.Second
	// A drive that is busy with other tests for busyMax counts as hung.
	busyMax, busyPause = 6 * time.Second, 200 * time.Millisecond
)

// harmless are the errors of a test write that say nothing against the drive's copies.
var harmless = []error{syscall.ENOSPC, syscall.EDQUOT, syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM}

// TestDrives has the nodes that have answered write and sync on each of their drives, and sets
// their DriveFault. Until it writes, a node does not notice that a drive has died.
func (d *Doctor) TestDrives(ctx context.Context, nodes []manage.Node) {
	monitor.Each(nodes, func(_ int, n *manage.Node) {
		if n.Self == nil {
			return
		}
		for began := time.Now(); ; {
			n.DriveFault = d.driveFault(ctx, n)
			busy := strings.HasSuffix(n.DriveFault, ProbeBusy) && time.Since(began) < busyMax
			if !busy || wait.Sleep(ctx, busyPause) != nil {
				return
			}
		}
	})
}

func (d *Doctor) driveFault(ctx context.Context, n *manage.Node) string {
	ctx, cancel := context.WithTimeout(ctx, driveTestWait)
	defer cancel()
	r := manage.DoctorRequest{Skip: []string{skipLinks, throughput}}
	var x manage.Examination
	if n.UUID == d.Node.UUID() {
		x = d.ExamineSelf(ctx, r)
	} else if err := d.Client(n.Addr()).Call(ctx, http.MethodPost, "/v1/doctor/node", r, &x); err != nil {
		return fmt.Sprintf("its drives could not be tested: %v", err)
	}
	for _, p := range x.Drives {
		names := func(err error) bool { return strings.HasSuffix(p.Fault, err.Error()) }
		if p.Fault != "" && !slices.ContainsFunc(harmless, names) {
			return fmt.Sprintf("drive %s: %s", p.Path, p.Fault)
		}
	}
	return ""
}

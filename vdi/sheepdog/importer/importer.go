package importer

import (
	"context"
	"errors"
	"fmt"
	"net"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/sheepdog"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

// Importer copies disks from a source to the cluster of Client.
type Importer struct {
	From    *sheepdog.Client
	Client  *client.Client
	Propose func(context.Context, *state.Command) (state.Result, error)

	Copies int    // of disks that are no clones; 0: as the cluster was formatted
	Class  string // of the same disks; "": the cluster's default
	// Code is that of the same disks, as in state.CreateVDI. With KeepCode, a disk that has an
	// erasure code in the source gets that code instead of Copies.
	Code     *state.Coding
	KeepCode bool
	// SnapshotsOnly leaves each disk unfinished, without its working state. Its machine may run.
	SnapshotsOnly bool

	// Progress is told how many bytes of a step are done. Its calls do not overlap.
	Progress func(step string, done, total int64)
	// Report is told the outcome for each disk and snapshot.
	Report func(Outcome)
}

// Outcome says what became of a disk or a snapshot.
type Outcome struct {
	Name   string `json:"name"` // here: NAME or NAME:SNAPSHOT
	Status string `json:"status"`
	Note   string `json:"note,omitempty"`
}

// The values of Outcome.Status.
const (
	imported = "imported"
	present  = "present" // an earlier run has imported it
	failed   = "failed"
)

// Disk copies one disk or snapshot of the source. The copy is a disk without snapshots.
func (im *Importer) Disk(ctx context.Context, name, snapshot, as string) error {
	vid, err := im.From.Lookup(ctx, name, snapshot)
	if err != nil {
		return err
	}
	n, err := im.From.Inode(ctx, vid)
	if err != nil {
		return err
	}
	return im.job(nil, &disk{name: as, working: &n}).run(ctx)
}

// Cluster copies all disks with their snapshots. A disk that fails does not stop the others.
func (im *Importer) Cluster(ctx context.Context) error {
	c, failures, err := readCatalog(ctx, im.From)
	if err != nil {
		return err
	}
	for _, err := range failures {
		im.Report(Outcome{"?", failed, err.Error()})
	}
	for _, d := range c.disks() {
		err := im.job(c, d).run(ctx)
		if err == nil {
			continue
		}
		if _, gone := errors.AsType[*net.OpError](err); gone || ctx.Err() != nil {
			return fmt.Errorf("%s: %w", d.name, err)
		}
		im.Report(Outcome{d.name, failed, err.Error()})
		failures = append(failures, fmt.Errorf("%s: %w", d.name, err))
	}
	switch len(failures) {
	case 0:
		return nil
	case 1:
		return failures[0]
	}
	return fmt.Errorf("%w (and %d more)", failures[0], len(failures)-1)
}

func (im *Importer) job(c catalog, d *disk) *job {
	return &job{im, d, c, &staging.Disk{Cluster: staging.On(im.Client, im.Propose), Name: d.unfinished()}}
}

package doctor

import (
	"context"
	"net/http"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/monitor"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
)

// ExamineWait bounds the examination of one node.
const ExamineWait = time.Minute

// Machine is the part of admin.Machine that measures.
type Machine interface {
	Now() time.Time
	Examine(ctx context.Context, x *manage.Examination, sync bool)
	MTU(ctx context.Context, addr string) int
}

// Path is one of several ways to a node, as admin.Path.
type Path struct {
	To      string
	Network manage.Network
}

// Doctor examines the cluster from one node.
type Doctor struct {
	Node    monitor.Node
	Client  func(addr string) *manage.Client // of another node
	Paths   func(addr string) []Path
	Gather  func(context.Context) *Facts // all but Exams
	Machine Machine                      // may be nil
	Trust   *trust.Member                // may be nil

	running atomic.Bool // a second run would distort the measurements of the first
	last    atomic.Pointer[manage.DoctorReport]
}

// Last returns nil before the first run.
func (d *Doctor) Last() *manage.DoctorReport { return d.last.Load() }

// Run examines one node after the other, so at most one link carries test traffic at a time.
// It needs no quorum. progress may be nil.
func (d *Doctor) Run(ctx context.Context, r manage.DoctorRequest, progress func(manage.Step)) (manage.DoctorReport, error) {
	if err := CheckNames(r.Skip); err != nil {
		return manage.DoctorReport{}, err
	}
	if !d.running.CompareAndSwap(false, true) {
		return manage.DoctorReport{}, manage.Refuse(syscall.EBUSY, "", "this node is already examining the cluster: try again when it has finished")
	}
	defer d.running.Store(false)
	f := d.Gather(ctx)
	f.Exams = []manage.Examination{}
	for i := range f.Nodes {
		if progress != nil {
			progress(manage.Step{What: "Examining nodes", Done: int64(i), Total: int64(len(f.Nodes))})
		}
		x, err := d.examine(ctx, &f.Nodes[i], r)
		if ctx.Err() != nil {
			return manage.DoctorReport{}, context.Cause(ctx)
		}
		if x.Addr = f.Nodes[i].Addr(); err != nil {
			x.Fault = err.Error()
		}
		f.Exams = append(f.Exams, x)
	}
	report := Judge(f, r.Skip)
	d.last.Store(&report)
	return report, nil
}

// examine collects the measurements of one node, and compares its clock with this node's.
func (d *Doctor) examine(ctx context.Context, n *manage.Node, r manage.DoctorRequest) (x manage.Examination, err error) {
	ctx, cancel := context.WithTimeout(ctx, ExamineWait)
	defer cancel()
	switch {
	case n.UUID == d.Node.UUID():
		return d.ExamineSelf(ctx, r), nil
	case n.Self == nil:
		return manage.Examination{Fault: n.Fault}, nil
	}
	roundTrip, offset, err := d.ping(ctx, d.Client(n.Addr()))
	if err == nil {
		err = d.Client(n.Addr()).Call(ctx, http.MethodPost, "/v1/doctor/node", r, &x)
	}
	x.ClockOffset, x.ClockError = offset.Seconds(), roundTrip.Seconds()/2
	return x, err
}

// ExamineSelf takes the measurements of this node.
func (d *Doctor) ExamineSelf(ctx context.Context, r manage.DoctorRequest) (x manage.Examination) {
	if !slices.Contains(r.Skip, skipLinks) {
		for _, addr := range d.neighbours() {
			x.Links = append(x.Links, d.probePaths(ctx, addr, !slices.Contains(r.Skip, throughput))...)
		}
	}
	x.Certificates = monitor.Certificates(d.Trust)
	if d.Machine != nil {
		d.Machine.Examine(ctx, &x, !slices.Contains(r.Skip, driveSync))
	}
	return x
}

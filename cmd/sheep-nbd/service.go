package main

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/cluster/admin/traffic"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/claim"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/nbd"
	"github.com/sheepdog-go/sheepdog/vdi"
)

// patience is how long guests from before a restart wait for the cluster before they can connect.
// Until then, a mistake in the options still ends the start with its error.
const patience = 2 * time.Second

// service is the VDI as this program serves it. It may begin before the cluster is found (G4).
type service struct {
	*claim.Keeper
	log     *slog.Logger
	counter traffic.Counter
	routing *routing

	ctx   context.Context // ends with a signal, or when the cluster refuses this program
	end   context.CancelCauseFunc
	found chan struct{} // closed when the search for the cluster is over; then the rest may be read
	disks *disks        // nil: it has failed
	err   error
	stops []func()
}

// startService finds the cluster. If guests have claims, it returns after grace at the latest, and
// keeps trying. Close it.
func startService(ctx context.Context, o *options, host claim.Host, claims []claim.Record, grace time.Duration, log *slog.Logger) (*service, error) {
	s := &service{log: log, found: make(chan struct{})}
	s.Keeper = claim.New(claim.Config{Host: host, Target: o.target, Export: cmp.Or(o.export, o.target), ReadOnly: o.readOnly,
		Ticket: o.device.ticket, Logger: log})
	s.ctx, s.end = context.WithCancelCause(ctx)
	context.AfterFunc(s.ctx, s.Stop)
	s.routing = newRouting(s.Keeper, o, log)
	resolved := *o
	resolved.claims = claims
	go s.find(&resolved, host)
	var late <-chan time.Time
	if len(claims) > 0 {
		late = time.After(grace)
	}
	select {
	case <-late:
		o.keyUnread = true
		return s, nil
	case <-s.found:
	}
	if *o = resolved; s.err != nil {
		return nil, s.err
	}
	return s, nil
}

func (s *service) find(o *options, host claim.Host) {
	defer close(s.found)
	for reported := false; ; {
		s.disks, s.err = connect(s.ctx, o, s.log)
		if !s.persists(o, host) || wait.Sleep(s.ctx, time.Second) != nil {
			break
		}
		if errors.Is(s.err, state.ErrNewer) && !reported {
			reported = true
			s.log.Error("the guests' requests wait for a newer sheep-nbd", "err", s.err, "next", "install it, and restart this program")
		}
	}
	if s.err != nil {
		s.end(s.err)
		return
	}
	d := s.disks
	b := vdi.BackendOptions{ReadOnly: o.readOnly, Only: o.target, Keys: d.keys}
	if o.device.wanted {
		b.Identity, b.Thin, b.Steady = d.vdi.Identity(), true, true
	} else {
		b.As, b.Description, b.Gate, b.AccessFile = o.export, o.describe, d.gate, o.security.HasAccessFile()
	}
	backend := vdi.NewBackend(d.client, b)
	s.stops = []func(){d.sendTraffic(&s.counter), d.freezeGuests(s.ctx, o, s.log), d.close}
	s.Connect(claim.Cluster{Client: d.client, Maps: d.watcher, Propose: d.watcher.Propose, Latest: d.watcher.Latest, Backend: backend, Keys: d.keys})
	s.routing.connect(d, backend, o)
}

// persists says whether guests need this program although the search has failed. They wait for a
// cluster that is down. If their VDI is gone, somebody has to fail their requests (G2); the kernel
// does that for its devices.
func (s *service) persists(o *options, host claim.Host) bool {
	if missing, ok := errors.AsType[missingError](s.err); ok && !o.device.wanted {
		s.Judge(missing.in)
		return slices.ContainsFunc(o.claims, func(r claim.Record) bool { return r.LostIn(missing.in) && host.Lives(r.Guest.Process) })
	}
	_, down := errors.AsType[connectError](s.err)
	return down && len(o.claims) > 0
}

// connected returns the cluster, or nil if it has not been found so far.
func (s *service) connected() *disks {
	select {
	case <-s.found:
		return s.disks
	default:
		return nil
	}
}

func (s *service) observe() nbd.Observer { return vdi.CountIn(&s.counter) }

// keep has the claims kept beside a file that no other server can have now.
func (s *service) keep(file string, fresh bool) {
	if file == "" {
		return
	}
	dir, err := claim.Beside(file)
	if err == nil && fresh {
		err = dir.Clear()
	}
	if err != nil {
		s.log.Warn("cannot keep claims: after a restart, running guests would count as new ones", "err", err, "next", "let this program use that directory")
		return
	}
	s.Keep(dir)
}

// close gives the VDI back. It returns why the service has ended by itself, and how the last flush
// went.
func (s *service) close() (ended, flush error) {
	if s.connected() == nil && s.ctx.Err() != nil {
		if <-s.found; errors.Is(context.Cause(s.ctx), s.err) && !errors.Is(s.err, context.Canceled) {
			ended = s.err
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), stopTimeout/2)
	defer cancel()
	flush = s.Close(ctx)
	s.end(nil)
	<-s.found
	for _, stop := range s.stops {
		stop()
	}
	return ended, flush
}

// claimsBeside returns the claims that an earlier server has left for guests that still run.
func claimsBeside(file string, host claim.Host) []claim.Record {
	dir, err := claim.Beside(file)
	if file == "" || err != nil {
		return nil
	}
	defer dir.Close()
	list, _ := dir.Load() // the Keeper reports it
	return slices.DeleteFunc(list, func(r claim.Record) bool { return !host.Lives(r.Guest.Process) })
}

// socketFile is the path of the unix socket that will be served; "": there is none.
func socketFile(o *options) string {
	passed, _ := strconv.Atoi(os.Getenv("LISTEN_FDS"))
	if o.vhost || !forked() && os.Getenv("LISTEN_PID") != strconv.Itoa(os.Getpid()) {
		passed = 0
	}
	path := o.socket.Path
	for fd := range passed {
		addr, _ := unix.Getsockname(firstPassed + fd)
		if a, ok := addr.(*unix.SockaddrUnix); ok {
			path = a.Name
			break
		}
	}
	if strings.HasPrefix(path, "@") {
		return ""
	}
	return path
}

// claimed are the disks on which running guests have claims.
func (o *options) claimed() (disks []uint64) {
	for _, r := range o.claims {
		disks = append(disks, r.Disk)
	}
	return disks
}

// followClaims serves the VDI of a running guest under its old name, if it was renamed meanwhile.
func (o *options) followClaims(m *state.Map) {
	for _, r := range o.claims {
		if v := r.Find(m); v != nil && r.Target == o.target && r.Lost == "" && o.at == nil && state.BaseIdentity(r.Cluster) == state.BaseIdentity(m.Cluster) {
			o.export, o.target, o.ambiguous = cmp.Or(o.export, o.target), v.Address(), false
			return
		}
	}
}

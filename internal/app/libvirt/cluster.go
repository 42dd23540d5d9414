package libvirt

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/claim"
	"github.com/sheepdog-go/sheepdog/internal/app/platform"
)

// Cluster is the part of a manage.Client that the hook uses.
type Cluster interface {
	Family(ctx context.Context, name string) (*state.Map, error)
	Propose(context.Context, *state.Command) (state.Result, error)
	HandOver(context.Context, manage.HandoverRequest) (manage.VDI, error)
	Close()
}

const (
	askTimeout = 5 * time.Second
	// handoverTime is what a handover may take to begin, since it waits while the guest is frozen
	// for a snapshot. It is also what QEMU may then take to open its disks.
	handoverTime = 2 * time.Minute
)

// ask calls f with the cluster of a disk.
func (s *step) ask(d disk, limit time.Duration, f func(context.Context, Cluster) error) error {
	ctx, cancel := context.WithTimeout(s.ctx, limit)
	defer cancel()
	c, err := s.Connect(ctx, strings.Join(d.line.Values("a", "address"), ","))
	if err != nil {
		return err
	}
	defer c.Close()
	return f(ctx, c)
}

// find returns the working VDI of a disk. Any error but a definite answer is an outage.
func (s *step) find(d disk) (m *state.Map, v *state.VDI, err error) {
	name, _, _ := strings.Cut(d.vdi, ":")
	err = s.ask(d, askTimeout, func(ctx context.Context, c Cluster) (err error) {
		if m, err = c.Family(ctx, name); err == nil && !m.Formatted() {
			err = state.ErrUnformatted
		}
		return err
	})
	switch {
	case err == nil:
		v, err = manage.Lookup(m, name, "")
	case !errors.Is(err, fs.ErrPermission):
		err = outage{fmt.Errorf("the Sheepdog cluster does not serve (%v): see sheep status", err)}
	}
	return m, v, err
}

// These choose the disks of eachVDI.
func local(d disk) bool    { return !d.remote }
func readOnly(d disk) bool { return local(d) && d.ReadOnly }
func written(d disk) bool  { return local(d) && d.own() }

// eachVDI calls f for the chosen disks that are VDIs with one writer, as far as this host may see
// them. It stops at the first outage or error of f, so that many disks take no longer than one.
func (s *step) eachVDI(chosen func(disk) bool, f func(disk, *state.Map, *state.VDI) error) error {
	return s.eachOrShared(chosen, func(d disk, m *state.Map, v *state.VDI) error {
		if v.Shared {
			return nil
		}
		return f(d, m, v)
	})
}

// eachOrShared is eachVDI with the shared VDIs too.
func (s *step) eachOrShared(chosen func(disk) bool, f func(disk, *state.Map, *state.VDI) error) error {
	for _, d := range s.disks {
		if !d.working() || !chosen(d) {
			continue
		}
		m, v, err := s.find(d)
		if isOutage(err) {
			return err
		}
		if err != nil || d.remote && !s.mayServe(d, m, v) {
			continue
		}
		if err := f(d, m, v); err != nil {
			return err
		}
	}
	return nil
}

func (s *step) propose(d disk, cmd state.Command) error {
	cmd.ID, cmd.Time = rand.Text(), time.Now()
	return s.ask(d, askTimeout, func(ctx context.Context, c Cluster) error {
		res, err := c.Propose(ctx, &cmd)
		if err != nil {
			return err
		}
		return res.Err()
	})
}

// refuseFenced ends a migration that may be of a guest which has lost a disk (G11).
func (s *step) refuseFenced() error {
	for _, d := range s.disks {
		if !d.working() || d.ReadOnly || d.remote {
			continue
		}
		m, v, err := s.find(d)
		if isOutage(err) {
			if slices.ContainsFunc(s.disks, func(d disk) bool { return d.unit != "" || d.atNode() }) {
				return err
			}
			return nil // the disks may be another server's, and handOver looks again
		}
		if err == nil && claim.FencedGuest(m, v) != "" {
			return fmt.Errorf("%s has lost VDI %s and still runs. A migration could give it that disk again. "+
				"First stop it on its host: see sheep vdi lock list", claim.FencedGuest(m, v), v.Name)
		}
		// A new handover would take an idle disk from a guest whose last source is still ending.
		if err == nil && m.HeirOf(v.Vid) != nil && m.WriterOf(v.Vid) != nil && !s.comesHere(v) {
			return pending{fmt.Errorf("the last handover of VDI %s has not ended: see sheep vdi lock list", v.Name)}
		}
	}
	return nil
}

// refuseCopy ends a migration that may copy a VDI onto itself (G13). A server refuses just that
// copy, but only for a guest that it can identify.
func (s *step) refuseCopy() error {
	status, _ := platform.Machine(s.Root).Status(s.guest)
	exposed := func(d disk) bool { return status.Copying && (d.Path == "" || d.Kind == platform.Device) && d.own() }
	err := s.eachOrShared(exposed, func(d disk, m *state.Map, v *state.VDI) error {
		switch w := m.WriterOf(v.Vid); {
		case w == nil, v.Shared && d.Shareable:
			return nil
		case v.Shared:
			return fmt.Errorf("a migration that copies storage could destroy the data of the shared VDI %s. Mark its disk as <shareable/>", v.Name)
		case d.Kind == platform.Device: // it has the lock, so the source has another disk
			return nil
		case v.SessGen == 1 && m.HeirOf(v.Vid) == nil && w.Since.After(s.Announced):
			// A local disk is copied into a new VDI. Any other may be the source's, since an idle
			// guest has no lock after a restart of its server.
			return nil
		}
		return fmt.Errorf("the guest uses VDI %s over TCP, and a migration that copies storage could destroy its data. "+
			"Attach it as sheep vdi xml prints, or import the guest's local disks too", v.Name)
	})
	if isOutage(err) && !slices.ContainsFunc(s.disks, local) { // all may be another server's
		return nil
	}
	return err
}

// mayNeedLock says that a read-only disk may be locked by the source of its migration, and that its
// server here may ask for that lock. Only a sheep-nbd@ is sure to see the mode.
func (d disk) mayNeedLock(m *state.Map, v *state.VDI) bool {
	writerMigrates := v.Handover != nil && !v.Handover.ReadOnly
	return d.unit == "" && !d.servedReadOnly() && m.WriterOf(v.Vid) != nil && !writerMigrates
}

// handOver lets QEMU open the disks beside the source. A failure does not end the migration, since
// the disk may be of another server. Otherwise QEMU says by whom it is locked.
func (s *step) handOver() error {
	return s.eachVDI(local, func(d disk, m *state.Map, v *state.VDI) error {
		if d.Kind == platform.Device || d.ReadOnly && !d.mayNeedLock(m, v) || !d.ReadOnly && claim.FencedGuest(m, v) != "" {
			return nil
		}
		s.warn(s.ask(d, handoverTime, func(ctx context.Context, c Cluster) error {
			_, err := c.HandOver(ctx, manage.HandoverRequest{Name: d.vdi, To: s.Host, Seconds: handoverTime.Seconds(), ReadOnly: !d.own()})
			return err
		}))
		return nil
	})
}

func (s *step) comesHere(v *state.VDI) bool {
	return v.Handover != nil && len(v.Handover.To) > 0 && v.Handover.To[0] == s.Host
}

// withdraw ends a VDI's handover to this host.
func (s *step) withdraw(d disk, m *state.Map, v *state.VDI) error {
	if !s.comesHere(v) || d.ReadOnly && !v.Handover.ReadOnly { // that is a writer's
		return nil
	}
	if err := s.propose(d, state.Command{EndHandover: &state.EndHandover{Name: v.Name}}); err != nil && !errors.Is(err, state.ErrStale) {
		return outage{fmt.Errorf("cancel the handover of VDI %s: %w", v.Name, err)}
	}
	return nil
}

// withdrawIfUnused follows the open of a read-only disk, which has most often needed no handover.
func (s *step) withdrawIfUnused(d disk, m *state.Map, v *state.VDI) error {
	if m.HeirOf(v.Vid) != nil {
		return nil
	}
	return s.withdraw(d, m, v)
}

// withdrawUnused precedes a start that is no migration. With a handover that an outage or a crash
// has left, that guest would take its disk from the running one.
func (s *step) withdrawUnused() (refusal error) {
	// The disks may be another server's, so a cluster that does not answer is left to noteStamps.
	s.eachVDI(written, func(d disk, m *state.Map, v *state.VDI) error {
		switch heir := m.HeirOf(v.Vid); {
		case heir != nil && s.comesHere(v):
			refusal = pending{fmt.Errorf("VDI %s is being handed over to %s: see sheep vdi lock list", v.Name, heir.Owner)}
		default:
			refusal = s.withdraw(d, m, v)
		}
		return refusal
	})
	return refusal
}

// noteStamps notes the stamps of a guest that has started, for the case that it is saved.
func (s *step) noteStamps() error {
	s.Stamps, s.Labels = map[string]string{}, map[string]string{}
	return s.eachVDI(written, func(d disk, m *state.Map, v *state.VDI) error {
		if s.comesHere(v) {
			return s.withdraw(d, m, v)
		}
		if w := m.WriterOf(v.Vid); w != nil && s.isHere(w.Guest) {
			s.Stamps[d.vdi], s.Labels[d.vdi] = m.Stamp(v), w.Guest
		}
		return nil
	})
}

// isHere says that a session's label names a guest that has a claim on this host.
func (s *step) isHere(label string) bool { return strings.HasSuffix(label, " on "+s.Host) }

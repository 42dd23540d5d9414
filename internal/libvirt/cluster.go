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
	"github.com/sheepdog-go/sheepdog/internal/claim"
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
		err = outage{fmt.Errorf("the Sheepdog cluster does not serve (%v): see sheep cluster info", err)}
	}
	return m, v, err
}

// eachVDI calls f for the disks that are VDIs with one writer, as far as this host may see them. It
// stops at the first outage or error of f, so that many disks take no longer than one.
func (s *step) eachVDI(f func(disk, *state.Map, *state.VDI) error) error {
	for _, d := range s.disks {
		if !d.working() {
			continue
		}
		m, v, err := s.find(d)
		if isOutage(err) {
			return err
		}
		if err != nil || v.Shared {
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
		if !d.working() || d.readOnly {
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
	}
	return nil
}

// handOver lets QEMU open the disks beside the source. A failure does not end the migration, since
// the disk may be of another server. Otherwise QEMU says by whom it is locked.
func (s *step) handOver() error {
	return s.eachVDI(func(d disk, m *state.Map, v *state.VDI) error {
		if d.kind == device || d.servedReadOnly() || !d.readOnly && claim.FencedGuest(m, v) != "" {
			return nil
		}
		s.warn(s.ask(d, handoverTime, func(ctx context.Context, c Cluster) error {
			_, err := c.HandOver(ctx, manage.HandoverRequest{Name: d.vdi, To: s.Host, Seconds: handoverTime.Seconds(), ReadOnly: d.readOnly})
			return err
		}))
		return nil
	})
}

func (s *step) comesHere(v *state.VDI) bool {
	return v.Handover != nil && len(v.Handover.To) > 0 && v.Handover.To[0] == s.Host
}

// withdraw ends a VDI's handover to this host.
func (s *step) withdraw(d disk, _ *state.Map, v *state.VDI) error {
	if !s.comesHere(v) {
		return nil
	}
	if err := s.propose(d, state.Command{EndHandover: &state.EndHandover{Name: v.Name}}); err != nil && !errors.Is(err, state.ErrStale) {
		return outage{fmt.Errorf("cancel the handover of VDI %s: %w", v.Name, err)}
	}
	return nil
}

// withdrawUnused precedes a start that is no migration. With a handover that an outage or a crash
// has left, that guest would take its disk from the running one.
func (s *step) withdrawUnused() (refusal error) {
	// The disks may be another server's, so a cluster that does not answer is left to confirm.
	s.eachVDI(func(d disk, m *state.Map, v *state.VDI) error {
		switch heir := m.HeirOf(v.Vid); {
		case d.readOnly:
		case heir != nil && s.comesHere(v):
			refusal = pending{fmt.Errorf("VDI %s is being handed over to %s: see sheep vdi lock list", v.Name, heir.Owner)}
		default:
			refusal = s.withdraw(d, m, v)
		}
		return refusal
	})
	return refusal
}

// confirm makes a guest that has started the writer of its disks before its first write. A guest
// that it replaces then cannot return (G9). It notes their stamps, for the case that it is saved.
func (s *step) confirm() error {
	s.Stamps, s.Labels = map[string]string{}, map[string]string{}
	return s.eachVDI(func(d disk, m *state.Map, v *state.VDI) (err error) {
		if !d.readOnly && s.comesHere(v) {
			return s.withdraw(d, m, v)
		}
		w := m.WriterOf(v.Vid)
		if d.readOnly || !m.AtLevel(7) || w == nil || !s.isHere(w.Guest) {
			return nil
		}
		if v.Tentative() {
			if err = s.propose(d, state.Command{ConfirmSess: &state.ConfirmSess{Sess: w.ID}}); err == nil {
				m, v, err = s.find(d)
			}
		}
		if errors.Is(err, fs.ErrPermission) { // its server has another token
			s.warn(err)
			return nil
		}
		if err == nil {
			s.Stamps[d.vdi], s.Labels[d.vdi] = m.Stamp(v), w.Guest
		}
		return err
	})
}

// isHere says that a session's label names a guest that has a claim on this host.
func (s *step) isHere(label string) bool { return strings.HasSuffix(label, " on "+s.Host) }

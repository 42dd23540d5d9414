package libvirt

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/platform"
	"github.com/sheepdog-go/sheepdog/internal/program"
)

const savedVersion = 1

// saved is what a guest's disks were when it was last saved on this host (G10). It outlasts a boot,
// and also a restore: the same image must not be loaded twice.
type saved struct {
	Version int               `json:"version"`
	Stamps  map[string]string `json:"stamps"` // by VDI; "": it matches no state of the VDI
	// Labels are those of its attachment, for the VDIs whose stamps an outage has hidden.
	Labels map[string]string `json:"labels,omitempty"`
	// ReadOnly has the identities of its read-only VDIs. Others may write those.
	ReadOnly map[string]uint64 `json:"readOnly,omitempty"`
}

func (s *step) savedFile() string   { return s.path("/var/lib/libvirt/sheepdog", s.guest+".json") }
func (s *step) managedSave() string { return s.path("/var/lib/libvirt/qemu/save", s.guest+".save") }

// wasSaved says whether the guest has just stopped for that. libvirt gives the reason only in the
// guest's log.
func (s *step) wasSaved() bool {
	const mark = ": shutting down, reason="
	log := read(s.path("/var/log/libvirt/qemu", s.guest+".log"))
	logged := strings.HasPrefix(log[max(0, strings.LastIndex(log, mark)):], mark+"saved")
	return s.Phase == running && exists(s.managedSave()) || s.Phase != starting && logged
}

// noteSaved stores the stamps of the guest's disks. Without the cluster, those of its start count.
func (s *step) noteSaved() error {
	stamps, labels := map[string]string{}, map[string]string{}
	err := s.eachVDI(disk.own, func(d disk, m *state.Map, v *state.VDI) error {
		stamps[d.vdi] = s.stampLeft(d, m, v)
		return nil
	})
	for _, d := range s.disks {
		if _, found := stamps[d.vdi]; found {
			continue
		}
		if first, noted := s.Stamps[d.vdi]; noted || err != nil && d.working() && d.own() && (d.unit != "" || d.atNode()) {
			stamps[d.vdi], labels[d.vdi] = first, s.Labels[d.vdi]
		}
	}
	left := saved{Version: savedVersion, Stamps: stamps, Labels: labels}
	if err == nil {
		left.ReadOnly = s.readOnlyIdentities()
	}
	return s.storeSaved(left)
}

// storeSaved leaves an empty file if it cannot write the record, as when the guest's memory has
// filled the file system. A restore is then refused; without a file it would not be checked.
func (s *step) storeSaved(left saved) error {
	err := writeJSON(s.savedFile(), left)
	if err != nil {
		err = errors.Join(err, os.WriteFile(s.savedFile(), nil, 0o644))
	}
	return err
}

// readOnlyIdentities is for the VDIs that the guest has pinned while it ran (G12).
func (s *step) readOnlyIdentities() map[string]uint64 {
	identities := map[string]uint64{}
	pinned := func(d disk) bool { return readOnly(d) && !d.servedReadOnly() }
	s.warn(s.eachVDI(pinned, func(d disk, m *state.Map, v *state.VDI) error {
		if !m.Standby(v) {
			identities[d.vdi] = v.Identity()
		}
		return nil
	}))
	return identities
}

// forgetLabels is for a new QEMU of the guest, which may have the process number of the saved one.
func (s *step) forgetLabels() error {
	var left saved
	if json.Unmarshal([]byte(read(s.savedFile())), &left) != nil || left.Version != savedVersion || left.Labels == nil {
		return nil
	}
	left.Labels = nil
	return writeJSON(s.savedFile(), left)
}

// sawLast says that nobody has changed a VDI since the QEMU with this label opened it. That one
// changes the stamp itself by a replug. A device's label names no process.
func (d disk) sawLast(label string, v *state.VDI) bool {
	return label != "" && d.Kind != platform.Device && (label == v.Tenure.Guest || label == v.LastWriter())
}

// stampLeft is the stamp of a VDI as the guest has seen it last. That is not the present one if the
// guest had lost the VDI before it was saved.
func (s *step) stampLeft(d disk, m *state.Map, v *state.VDI) string {
	if first, noted := s.Stamps[d.vdi]; noted {
		if d.sawLast(s.Labels[d.vdi], v) {
			return m.Stamp(v)
		}
		return first
	}
	last := v.LastWriter()
	if w := m.WriterOf(v.Vid); w != nil && !v.Tentative() {
		last = w.Guest
	} else if !s.Incoming || v.Handover != nil { // it may never have been the writer
		last = ""
	}
	if last != "" && !s.isHere(last) {
		return ""
	}
	return m.Stamp(v)
}

// restore refuses to load a guest's memory unless its disks are as it left them.
func (s *step) restore() error {
	b, err := os.ReadFile(s.savedFile())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	var left saved
	if err != nil || json.Unmarshal(b, &left) != nil || left.Version != savedVersion {
		return s.refuseRestore("the record of its disks is damaged, or of a newer release")
	}
	if len(left.Stamps)+len(left.ReadOnly) == 0 {
		return nil
	}
	s.Checked = map[string]uint64{}
	return s.awaitReady(func() error {
		for _, d := range s.disks {
			if err := s.checkSaved(d, left); err != nil {
				return err
			}
			if err := s.checkReadOnly(d, left); err != nil {
				return err
			}
		}
		return s.enter(s.Phase)
	})
}

// renewSaved lets a failed restore be repeated. Its QEMU has changed the stamps by opening the
// disks, but its guest has not run.
func (s *step) renewSaved() error {
	var left saved
	if s.Checked == nil || json.Unmarshal([]byte(read(s.savedFile())), &left) != nil {
		return nil
	}
	checked := func(d disk) bool { return s.Checked[d.vdi] != 0 && left.Stamps[d.vdi] != "" }
	return s.eachVDI(checked, func(d disk, m *state.Map, v *state.VDI) error {
		if !v.Continues(s.Checked[d.vdi]+1) || !s.isEndedQEMU(v.LastWriter()) {
			return nil
		}
		left.Stamps[d.vdi] = m.Stamp(v)
		return writeJSON(s.savedFile(), left)
	})
}

// isEndedQEMU says that a label names a QEMU of this host that no longer runs. libvirt removes the
// number of a failed one before it calls the hook.
func (s *step) isEndedQEMU(label string) bool {
	return program.In(label).IsQEMU() && s.isHere(label) && !exists(s.path("/proc", strings.Fields(label)[1], "fd/0"))
}

// checkSaved also refuses a VDI that the hook no longer finds. Its server may still open it, with
// another token or under a new name.
func (s *step) checkSaved(d disk, left saved) error {
	stamp, noted := left.Stamps[d.vdi]
	if !noted || d.ReadOnly { // release 0.7 has noted those too
		return nil
	}
	switch m, v, err := s.find(d); {
	case isOutage(err):
		return err
	case stamp == "" && (err != nil || v.Shared): // only an outage has had it noted
		return nil
	case err != nil:
		return s.refuseRestore(fmt.Sprintf("VDI %s cannot be checked (%v)", d.vdi, err))
	case stamp == m.Stamp(v) || d.sawLast(left.Labels[d.vdi], v):
		s.Checked[d.vdi] = v.SessGen
		return nil
	case d.Kind == platform.Device && s.isServed(d): // attaching it at a boot has changed its stamp
		return nil
	case stamp == "":
		return s.refuseRestore("VDI " + d.vdi + " may have changed since")
	case !program.In(v.LastWriter()).IsTool() && v.SessFor != "":
		return s.refuseRestore(fmt.Sprintf("VDI %s was changed, unlocked or replaced since, or only opened by %s (%s)",
			d.vdi, cmp.Or(v.LastWriter(), "another client"), program.ViewerAdvice))
	}
	return s.refuseRestore("VDI " + d.vdi + " was changed, unlocked or replaced since")
}

// checkReadOnly refuses a read-only disk whose VDI is no longer the one that the guest has read.
func (s *step) checkReadOnly(d disk, left saved) error {
	identity, noted := left.ReadOnly[d.vdi]
	if !noted {
		return nil
	}
	switch _, v, err := s.find(d); {
	case isOutage(err):
		return err
	case err != nil:
		return s.refuseRestore(fmt.Sprintf("VDI %s cannot be checked (%v)", d.vdi, err))
	case v.Identity() != identity:
		return s.refuseRestore("its read-only VDI " + d.vdi + " was rolled back or replaced since")
	}
	return nil
}

func (s *step) refuseRestore(why string) error {
	return fmt.Errorf("guest %s was saved, and %s. Its saved memory could corrupt the disk. "+
		"Either boot it without that memory: virsh start --force-boot --domain %s. "+
		"Or roll its VDIs back to snapshots of the saved guest. "+
		"Then, or if this image is of a later save on another host and the guest has not run since, try again after: rm %s", s.guest, why, state.Quote(s.guest), state.Quote(s.savedFile()))
}

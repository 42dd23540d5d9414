package libvirt

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/app/platform"
)

const runningDir = platform.LibvirtDir

// Hook is the host on which the hook runs.
type Hook struct {
	Host   string    // its name
	Script string    // the installed file that calls the hook
	Table  string    // "": nbdtab.File
	Root   string    // before all paths; "": none
	Log    io.Writer // for warnings

	Run func(ctx context.Context, program string, args ...string) (string, error) // see [Run]
	// Connect returns a client of one of these nodes, or with "" of this host's cluster.
	Connect func(ctx context.Context, nodes string) (Cluster, error)
}

// phase is how far an attachment has come. It is "" without one, and for a guest that release 0.6
// has started.
//
//	      migrate              prepare             started            release
//	none ────────▶ announced ─────────▶ starting ─────────▶ running ─────────▶ none
//	  └──────────── prepare ────────────▲    └───────────── release ───────────▲
type phase string

const (
	announced phase = "announced"
	starting  phase = "starting"
	running   phase = "running"
)

// attachment is what the steps of one guest tell each other.
type attachment struct {
	Phase     phase     `json:"phase"`
	Announced time.Time `json:"announced,omitzero"`
	Defined   time.Time `json:"defined,omitzero"` // when its definition had last been written then
	UUID      string    `json:"uuid,omitempty"`   // of the guest that was announced
	Incoming  bool      `json:"incoming,omitempty"`

	Stamps map[string]string `json:"stamps,omitempty"` // of its VDIs, when it had started
	// Labels name its QEMU as the sessions of those VDIs did then.
	Labels map[string]string `json:"labels,omitempty"`
	// Checked has the generations in which its VDIs were found fit for its saved memory.
	Checked map[string]uint64 `json:"checked,omitempty"`
}

// step is one call of the hook.
type step struct {
	Hook
	attachment
	ctx   context.Context
	guest string
	uuid  string
	disks []disk
}

var steps = map[string]func(*step) error{
	"migrate begin": (*step).announce,
	"restore begin": (*step).restoreFile,
	"prepare begin": (*step).prepare,
	"started begin": (*step).started,
	"release end":   (*step).release,
}

// Do runs a step such as "prepare begin" for a guest. After an error libvirt does not start it.
func (h Hook) Do(ctx context.Context, guest, name string, definition io.Reader) error {
	s := &step{Hook: h, ctx: ctx, guest: guest}
	switch {
	case guest == "" || strings.Contains(guest, "/"):
		return fmt.Errorf("%q is not the name of a guest", guest)
	case name == "await cluster":
		return s.await()
	case steps[name] == nil:
		return nil
	}
	// A guest whose disks were all unplugged still has its units.
	if err := s.readDisks(definition); err != nil || len(s.disks) == 0 && name != "release end" {
		return err
	}
	if text := read(s.record("attachments", guest)); text != "" {
		s.warn(json.Unmarshal([]byte(text), &s.attachment))
	}
	return steps[name](s)
}

func (s *step) warn(err error) {
	if err != nil {
		fmt.Fprintln(s.Log, err)
	}
}

func (s *step) enter(p phase) error {
	s.Phase = p
	return writeJSON(s.record("attachments", s.guest), s.attachment)
}

// announce only takes a note. No further step follows for an offline migration, or for one that
// libvirt refuses at once.
func (s *step) announce() error {
	if s.Phase == running {
		return nil
	}
	s.Announced, s.Defined, s.UUID = time.Now(), s.defined(), s.uuid
	return s.enter(announced)
}

func (s *step) defined() time.Time {
	info, err := os.Stat(s.path("/etc/libvirt/qemu", s.guest+".xml"))
	if err != nil {
		return time.Time{}
	}
	return info.ModTime()
}

// migrates says that a start is the announced migration. A live one prepares at once, and defines
// the guest at its end. An offline one only defines it. libvirt refuses both if this host has
// defined the name with another UUID.
func (s *step) migrates() bool {
	return s.Phase == announced && s.UUID == s.uuid && s.Defined.Equal(s.defined()) && time.Since(s.Announced) < patience
}

// restoreFile leaves a managed save to prepare. If this step refuses one, libvirt 11.3 reports that
// the guest has started.
func (s *step) restoreFile() error {
	if exists(s.managedSave()) {
		return nil
	}
	return s.restore()
}

func (s *step) prepare() error {
	incoming := s.migrates()
	s.attachment = attachment{Incoming: incoming, Announced: s.Announced, Checked: s.Checked}
	err := s.enter(starting)
	if err == nil && !incoming && exists(s.managedSave()) { // --force-boot removes it first
		err = s.restore()
	}
	if err == nil && s.hasSystemd() {
		if err = s.locked(s.startUnits); err == nil {
			err = s.awaitReady(s.disksReady)
		}
	}
	if err == nil && incoming {
		err = s.awaitReady(s.refuseFenced)
	} else if err == nil {
		err = s.awaitReady(s.withdrawUnused)
	}
	switch {
	case err != nil:
		s.detach()
	case incoming:
		s.warn(s.handOver())
	case s.hasSystemd():
		s.warn(write(s.record("starting", s.guest), s.servers()))
	}
	return err
}

// started fails only for the target of a migration, since libvirt ends the guest then.
func (s *step) started() error {
	os.Remove(s.record("starting", s.guest))
	s.warn(s.forgetLabels())
	if !s.Incoming {
		s.warn(s.noteStamps())
	} else if err := s.refuseCopy(); err != nil {
		return err
	} else {
		s.warn(s.eachVDI(readOnly, s.withdrawIfUnused))
	}
	s.warn(s.enter(running))
	return nil
}

func (s *step) release() error {
	if len(s.disks) > 0 && s.wasSaved() {
		s.warn(s.noteSaved())
	} else if s.Phase == starting {
		s.warn(s.renewSaved())
	}
	if s.startsByItself() && !s.hostStops() && s.storageFailed() {
		s.warn(s.startLater())
	}
	os.Remove(s.record("starting", s.guest))
	s.detach()
	if s.Incoming {
		s.warn(s.eachVDI(local, s.withdraw))
	}
	os.Remove(s.record("attachments", s.guest))
	return nil
}

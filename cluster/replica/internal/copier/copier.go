package copier

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// Config describes the copy of one object.
type Config struct {
	Source, Target Object
	// Layers is the range of all layers. Its field Blocks is the size of a part.
	Layers objstore.Range
	// Common is an entry after which both ends had the same object, or 0 if none is known.
	Common uint64
	// Whole makes Finish fail at a block that it cannot read, instead of installing it as bad.
	Whole bool
	// Draft says that the writes are not paused for Finish. The target may then end up with an
	// older version than the source, and the caller has to copy again, with that version as Common.
	Draft bool

	// Pay waits until Precopy may send so many bytes.
	Pay func(bytes int) error

	// The remaining functions deal with blocks that the source cannot read. Each may be nil.

	// Heal repairs a block from the other replicas, and returns false if none has it. After an
	// error it is not called again, since the next block would wait as long.
	Heal func(*objstore.BlockError) (healed bool, err error)
	// Repair repairs blocks from the target, if Heal could not.
	Repair func(vid objstore.Vid, blocks []uint16) error
	// SetAside saves what the target has of the blocks that are about to be installed as bad.
	SetAside func(vid objstore.Vid, blocks []uint16) error
	// Examine does the work of Repair and SetAside for a whole long object, before the first part
	// makes the target unreadable.
	Examine func() error
}

// Result is what a copy has done so far.
type Result struct {
	Bytes  int                    // of all blocks that were sent
	Unpaid int                    // those of them that Finish sent, which does not wait for Pay
	Bad    []*objstore.BlockError // the blocks that Finish could not read

	sent [len(reasons)]int // blocks, by verdict
}

// Reasons says for the log why blocks were sent: "3 missing, 1 with another checksum".
func (r *Result) Reasons() string {
	var list []string
	for v, n := range r.sent {
		if n > 0 {
			list = append(list, fmt.Sprint(n, " ", reasons[v]))
		}
	}
	return cmp.Or(strings.Join(list, ", "), "none")
}

// Copier copies one object once.
type Copier struct {
	Result
	cfg        Config
	precopying bool
	begun      uint64          // the source's last entry when Precopy began
	seen       objstore.Number // the source's version in the last comparison or pass

	// The comparison (proof.go).
	held     map[blockID]heldBlock // what the target has; nil before the first comparison
	compared uint64                // only later entries can have outdated the proofs for held
	verdicts []verdict             // one for each block of the description that was compared last

	// The blocks on their way (send.go).
	items      []wire.CopyItem // they have been read, and not yet sent
	buf        *wire.Buf       // FrameBytes for their data; nil if there are none
	crcs       [RunBlocks]uint32
	unsynced   int      // bytes that were sent and may not be durable
	unreadable []uint16 // the bad blocks of the layer that is being sent

	// The progress of a long object (parts.go).
	laid   uint64                    // layers that no later entry has changed are laid; 0 if none is
	missed map[objstore.Vid]struct{} // except these
}

// New begins a copy.
func New(cfg Config) *Copier { return &Copier{cfg: cfg} }

// Precopy sends the blocks as they are now, whether their entries are committed or not. That is
// safe, because Finish decides which of them count. If the source has lost its tables, Precopy
// leaves it to Finish to report that.
func (c *Copier) Precopy() error {
	c.precopying = true
	defer func() { c.precopying = false }()
	c.begun = c.cfg.Source.LastEntry()
	u, long, err := c.cfg.Source.Part(c.cfg.Layers)
	if err == nil && long {
		err = c.precopyParts()
	}
	if errors.Is(err, objstore.ErrDamaged) {
		return nil
	}
	if err != nil || u == nil || long {
		return err
	}
	if err := c.compare(u); err != nil {
		return err
	}
	// If the object is ahead of its log, the next write gets a lower number than its version.
	c.compared = min(c.compared, c.begun)
	return c.send(u)
}

// Finish sends what still differs, and installs the object. If it returns objstore.ErrStale, the
// source has changed in a way that needs a new Copier. After objstore.ErrDamaged, the caller may
// restore the source's tables and call Finish again.
func (c *Copier) Finish() error {
	u, long, err := c.cfg.Source.Part(c.cfg.Layers)
	// A takeover may restore lost tables from a member that lacks entries (R19). No entry explains
	// that change, so entries prove nothing about what Precopy has done.
	if u != nil && c.isReplaced(u) {
		c.compared, c.laid, c.cfg.Common = 0, 0, 0
	}
	switch {
	case err != nil:
	case long || c.laid > 0:
		u, err = c.finishParts()
	case u != nil:
		if err = c.compare(u); err == nil {
			err = c.send(u)
		}
	}
	if err != nil {
		return err
	}
	return c.cfg.Target.Install(u)
}

// isReplaced reports whether the source has changed since Precopy without an entry.
func (c *Copier) isReplaced(u *objstore.Unit) bool {
	return !c.seen.IsZero() && u.Version != c.seen && c.cfg.Source.LastEntry() == c.begun
}

package state

import (
	"crypto/rand"
)

// A temporary snapshot gives a command one moment of a VDI that is being written. The command opens
// it and purges it, and then reads it as a deleted snapshot (VDI.Held). The leader purges one that
// its command has left. Only the tag marks it, so it needs no level.

const temporaryTagPrefix = "temporary-copy-"

var temporaryTag = lazyPattern(`^` + temporaryTagPrefix + `[A-Z2-7]{26,}$`)

// NewTemporaryTag returns a unique tag for a snapshot that the cluster purges after a minute.
func NewTemporaryTag() string { return temporaryTagPrefix + rand.Text() }

// Temporary reports whether v is a snapshot with a tag of NewTemporaryTag.
func (v *VDI) Temporary() bool { return v.State == Frozen && temporaryTag().MatchString(v.Tag) }

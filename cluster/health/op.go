package health

import "slices"

// Op is something that an operator can do.
type Op struct {
	Kind    OpKind  `json:"kind"`
	Subject Subject `json:"subject,omitzero"`
	Arg     string  `json:"arg,omitempty" description:"depends on the kind"`
}

// OpKind is a kind of operation. The values are stable.
type OpKind string

// Operations on machines.
const (
	Wait     OpKind = "wait"      // the cluster does it by itself; Arg may say what
	Start    OpKind = "start"     // a node
	Stop     OpKind = "stop"      // a node
	Mount    OpKind = "mount"     // a missing drive; or repair a failed one
	Unmount  OpKind = "unmount"   // a failed drive, which tells its node that it is lost
	AddNode  OpKind = "add-node"  // Arg: the class of drive that it needs, if any
	AddDrive OpKind = "add-drive" // to a node; Arg: as for AddNode
	Manual   OpKind = "manual"    // something that the model cannot try; Arg says what
)

// Operations that are commands.
const (
	Drain        OpKind = "drain"         // a node
	Undrain      OpKind = "undrain"       // a node
	RemoveNode   OpKind = "remove-node"   // a node
	RemoveDrive  OpKind = "remove-drive"  // a drive
	ReturnDrive  OpKind = "return-drive"  // a failed drive that waits for the operator
	SetClass     OpKind = "set-class"     // of a drive; Arg: the class
	Force        OpKind = "force"         // a forced recovery
	Rescue       OpKind = "rescue"        // the nodes that answer continue without a quorum
	JoinRescue   OpKind = "join-rescue"   // a node that the rescue has left out
	SetMinCopies OpKind = "min-copies"    // Arg: a number, or "default"
	SetFillLimit OpKind = "fill-limit"    // Arg: a percentage
	Check        OpKind = "check"         // compare all copies, and repair them
	ContinueFill OpKind = "continue-fill" // the restore or the import of a VDI; Arg: its source
)

// Decisions that only a person can make. The remedy's text says how.
const (
	KeepSide    OpKind = "keep-side"    // one of two histories; the other one's writes are lost
	UndoRescue  OpKind = "undo-rescue"  // the rescued nodes return to the old cluster
	YieldMirror OpKind = "yield-mirror" // one site of a mirror set; its writes stay as snapshots
	DeleteVDIs  OpKind = "delete-vdis"  // or snapshots
	EmptyTrash  OpKind = "empty-trash"  // or a part of it
	GiveUpFill  OpKind = "give-up-fill" // the data that a VDI lacks; Arg "zeros": permanently
)

// Loses reports whether the operation gives up data. A removal does not: Try permits it only if
// the cluster has other copies.
func (k OpKind) Loses() bool {
	return slices.Contains([]OpKind{Force, Rescue, KeepSide, UndoRescue, DeleteVDIs, EmptyTrash, GiveUpFill}, k)
}

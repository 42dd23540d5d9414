// Package badblock decides what becomes of a request that has met a bad block on its primary: the
// primary repairs the block, the client waits, or the request fails (invariant 8, R34, R35).
// [Decide] is the whole table. It does no I/O and keeps no state: package replica tries a repair,
// describes the [Case], carries out the [Verdict], and asks again after each further repair.
package badblock

// Request is what the client wants.
type Request uint8

const (
	Read    Request = iota
	Extents         // which blocks have data
	Change          // a write, a trim, or anything else that makes an entry
)

// Result is what the last repair says of the block.
type Result uint8

const (
	Repaired Result = iota // or changed meanwhile: it is worth another try
	Fetched                // ReadAround has given the request its bytes
	NoRoom                 // there is a good copy, and no space to write it again
	NoCopy                 // all in-sync replicas have said that theirs is bad too
	Unknown                // a replica is silent, or the set is changing: it says nothing of the copies
)

// Older is about the older copies that have returned, and whose resync may repair the block (R34).
type Older uint8

const (
	NoOlder Older = iota
	OlderAwaited
	OlderOverdue // its resync may never end, as on a full drive
)

// Case is all that the primary knows after a repair.
type Case struct {
	Request Request
	Lost    bool    // not one block is bad: the object's tables are lost
	Tried   Verdict // the last repair
	Result  Result

	// Awaited says that the group waited for a missing copy when the request came, or for one that
	// may bring many missing files back.
	Awaited bool
	Missing bool // it waits for a missing copy now, and so do its writes (R10)
	Older   Older

	Serves, Leased bool // we, as the primary
	DriveFailed    bool // ours
}

// Verdict is what the primary does with the request.
type Verdict uint8

// The repairs, in the order in which they are tried. Every request begins with FromMembers.
const (
	FromMembers   Verdict = iota // fetch the block, or the lost object, from an in-sync replica
	ReplaceObject                // the same for a change, which may write the object off (R35)
	FromKept                     // ask the older copies that no resync will bring (R21)
	ReadAround                   // read from the good copies, and repair nothing

	Retry  // do the request again
	Answer // with the bytes that were fetched

	// The client sends the request again.
	Redirect     // to the new primary
	Wait         // to us
	WaitForOlder // for a limited time
	WaitAndPause // and its next tries spare the drive
	Postpone     // we have no lease, so another node may have been the primary meanwhile (invariant 4)

	FailDrive   // as any request does when the drive has failed
	FailNoSpace // ENOSPC
	FailBad     // EIO
)

// IsRepair reports whether Decide has to be asked again after it.
func (v Verdict) IsRepair() bool { return v <= ReadAround }

// Decide returns the verdict of the first row that applies.
func Decide(c Case) Verdict {
	noCopy, waits := c.Result == NoCopy, c.Awaited || c.Missing
	blocksChange := c.Lost && c.Request == Change && !c.Awaited
	switch {
	case noCopy && c.Tried < ReplaceObject && blocksChange:
		return ReplaceObject
	case noCopy && c.Tried < FromKept && !c.Lost:
		return FromKept
	case c.Result == NoRoom && c.Tried < ReadAround && c.Request == Read:
		return ReadAround

	case c.Result == Repaired:
		return Retry
	case !c.Serves:
		return Redirect
	case !c.Leased:
		return Postpone
	case c.Result == Fetched:
		return Answer
	case c.DriveFailed:
		return FailDrive
	case c.Result == NoRoom:
		return FailNoSpace

	case !noCopy:
		return Wait
	// The store remembers lost tables, so tries for those do not strain the drive.
	case c.Missing && c.Request == Read && !c.Lost:
		return WaitAndPause
	case waits:
		return Wait
	case c.Older == OlderAwaited:
		return WaitForOlder
	}
	return FailBad
}

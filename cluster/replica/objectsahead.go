package replica

import "github.com/sheepdog-go/sheepdog/objstore"

// A takeover can keep objects that are ahead of its log (makeWhole). Until it has numbered an
// entry, another copy may have the same log and other objects. The next takeover must therefore
// compare the objects (R19).

// flagAhead, in an answer to KindActivate, says that the copy is in that state. Releases up to 0.9
// neither set nor read it.
const flagAhead = 2

// isAheadOfLog reports whether a copy has an object that is newer than its last entry.
func isAheadOfLog(data *objstore.Group) (ahead bool) {
	last := data.Last()
	if data.ChangedSince(0, last.LSN) != nil { // no object has been copied since
		return false
	}
	// A drive that has failed lists nothing, and takes part in no takeover.
	_ = data.Objects(last.LSN, func(o objstore.ObjectInfo) bool {
		ahead = o.Version.LSN > last.LSN && o.Version.Term >= last.Term
		return !ahead
	})
	return ahead
}

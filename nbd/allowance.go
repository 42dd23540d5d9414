package nbd

// optionsPerExport is how many options a client may send about each export that LIST named. Clients
// that show a list go through it in the same handshake: nbdinfo sends two options for each export,
// qemu-nbd three.
const optionsPerExport = 8

// allowance is how many options a client may still send in its handshake.
type allowance struct {
	free  int // within the time that the whole handshake has
	paid  int // for listed exports; the client's time begins anew with each
	named int // exports in the longest list so far
}

// spend spends one option. The second result is whether the client's time begins anew.
func (a *allowance) spend() (ok, newDeadline bool) {
	switch {
	case a.paid > 0:
		a.paid--
		return true, true
	case a.free > 0:
		a.free--
		return true, false
	}
	return false, false
}

// grant adds the options for a list of so many exports. Another list of the same exports adds
// nothing.
func (a *allowance) grant(exports int) {
	if exports > a.named {
		a.paid += (exports - a.named) * optionsPerExport
		a.named = exports
	}
}

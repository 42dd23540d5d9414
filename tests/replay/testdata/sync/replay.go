package sync

import _ "unsafe"

//go:linkname maybeYield
func maybeYield()

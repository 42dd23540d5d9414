package sync

import (
	"internal/abi"
	"unsafe"
)

//go:linkname replayHash
func replayHash(t *abi.Type, p unsafe.Pointer, h uintptr) uintptr

func replayHasher(t *abi.Type) hashFunc {
	return func(p unsafe.Pointer, h uintptr) uintptr { return replayHash(t, p, h) }
}

package maps

import (
	"internal/abi"
	"unsafe"
)

//go:linkname replayHash
func replayHash(t *abi.Type, p unsafe.Pointer, h uintptr) uintptr

func replayHasher(typ *abi.MapType, key unsafe.Pointer, seed uintptr) uintptr {
	if typ.Key.PtrBytes == 0 || typ.Key.Kind() == abi.String {
		return typ.Hasher(key, seed)
	}
	return replayHash(typ.Key, key, seed)
}

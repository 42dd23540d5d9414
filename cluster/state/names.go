package state

import (
	"path"
	"strings"
	"unicode"
	"unicode/utf8"
)

const (
	nameBytesMax = 255
	// SectorSize is what sizes of VDIs are multiples of.
	SectorSize = 512
	// SizeMax is 2^32 objects of 4 MiB: 16 PiB.
	SizeMax = 1 << 54
	// tagDigitsMin is how long a tag of digits alone is at least: no snapshot has such a number.
	tagDigitsMin = 8
)

// CheckName refuses a name that no VDI can have. A name is 1 to 255 bytes of UTF-8 without '/',
// control characters, and ':', which stands between name and tag in an NBD export name.
func CheckName(name string) error {
	return checkWord("VDI name", name, "/:")
}

// IsPattern reports whether an argument that selects VDIs can be a pattern, as path.Match reads it.
func IsPattern(arg string) bool {
	_, err := path.Match(arg, "")
	return err == nil && strings.ContainsAny(arg, "*?[")
}

// Selects reports whether an argument is a VDI's name, or a pattern that matches it.
func Selects(arg, name string) bool {
	matches, _ := path.Match(arg, name)
	return matches || arg == name
}

// CheckTag refuses a tag that no snapshot can have. A tag is like a name, and may hold ':', as the
// time of `date -Is` does. Digits alone are a snapshot's number, unless there are so many of them
// as in `date +%Y%m%d`. "" is allowed: then the snapshot has its number alone.
func CheckTag(tag string) error {
	if tag == "" {
		return nil
	}
	if err := checkWord("snapshot tag", tag, "/"); err != nil {
		return err
	}
	if allDigits(tag) && len(tag) < tagDigitsMin {
		return refuse(Invalid, textIntegerTag+", or at least %d digits", tagDigitsMin)
	}
	return nil
}

// checkTag refuses a tag that a snapshot can't have at the cluster's level. At level 1 a tag has no
// ':', and not digits alone.
func (m *Map) checkTag(tag string) *Error {
	if m.AtLevel(2) || tag == "" {
		return asError(CheckTag(tag))
	}
	if err := checkWord("snapshot tag", tag, "/:"); err != nil {
		return asError(err)
	}
	if allDigits(tag) {
		return refuse(Invalid, textIntegerTag)
	}
	return nil
}

// RoundSize rounds a VDI's size up to whole sectors, as QEMU does with odd files.
func RoundSize(size uint64) (uint64, error) {
	if size == 0 {
		return 0, refuse(Invalid, "Invalid size 0: a VDI has at least %d bytes", SectorSize)
	}
	if size > SizeMax {
		return 0, refuse(Invalid, "Invalid size %d: a VDI has at most %d bytes (16 PiB)", size, uint64(SizeMax))
	}
	return (size + SectorSize - 1) &^ (SectorSize - 1), nil
}

// checkWord returns a plain error value: a typed nil would not be nil.
func checkWord(what, s, forbidden string) error {
	if s == "" {
		return refuse(Invalid, "Invalid %s: it is empty", what)
	}
	if len(s) > nameBytesMax {
		return refuse(Invalid, "Invalid %s: it is longer than %d bytes", what, nameBytesMax)
	}
	if !utf8.ValidString(s) {
		return refuse(Invalid, "Invalid %s %q: it is not UTF-8", what, s)
	}
	for _, r := range s {
		if strings.ContainsRune(forbidden, r) || unicode.IsControl(r) {
			return refuse(Invalid, "Invalid %s %q: it may not hold %q", what, s, r)
		}
	}
	return nil
}

func allDigits(s string) bool {
	for i := 0; i < len(s); i++ {
		if s[i] < '0' || s[i] > '9' {
			return false
		}
	}
	return s != ""
}

// Package units reads and writes sizes the way Sheepdog's users know them.
//
// Sizes are powers of 1024. They are read as 512, 4K, 10M, 1.5G, 2T, 1P and written as 512 B,
// 316 KB, 64 MB, 5.0 GB.
package units

import (
	"fmt"
	"math/bits"
	"strings"
)

// suffixes in rising order; the position is the power of 1024.
const suffixes = "BKMGTPE"

// sizeTextMax bounds what ParseSize looks at: no size worth typing is longer.
const sizeTextMax = 32

// ParseSize reads a size: a number, and perhaps a unit. A point or a comma begins the fraction. The
// unit is B, K, M, G, T, P or E in either case; "i", "iB" or "B" may follow, and a space may stand
// before it. The result is exact: a fraction must come to whole bytes.
func ParseSize(text string) (uint64, error) {
	bad := func(why string) (uint64, error) {
		if len(text) > sizeTextMax {
			text = text[:sizeTextMax] + "…"
		}
		return 0, fmt.Errorf("invalid size '%s': %s", text, why)
	}
	if len(text) > sizeTextMax {
		return bad("too long")
	}
	number, power := splitSuffix(text)
	if _, after, _ := strings.Cut(number, ","); len(after) == 3 && digits(after) {
		return bad("the comma may mark thousands or a fraction: leave it out, or use a point")
	}
	whole, fraction, dotted := strings.Cut(strings.Replace(number, ",", ".", 1), ".")
	if whole == "" && fraction == "" || dotted && fraction == "" || !digits(whole) || !digits(fraction) {
		return bad("use a number with B, K, M, G, T or P, as in 512, 4K, 1.5G")
	}
	n, ok := scale(whole, power)
	if !ok {
		return bad("too large")
	}
	part, exact := scaleFraction(fraction, power)
	if !exact {
		return bad("not a whole number of bytes")
	}
	if n+part < n {
		return bad("too large")
	}
	return n + part, nil
}

// IsUnit says whether a word is a unit without a number, such as GiB.
func IsUnit(word string) bool {
	number, _ := splitSuffix(word)
	return word != "" && number == ""
}

// splitSuffix parts "1.5GiB" into "1.5" and 3.
func splitSuffix(text string) (number string, power int) {
	t := strings.ToUpper(text)
	if n := len(t); n > 2 && strings.HasSuffix(t, "IB") && strings.IndexByte(suffixes[1:], t[n-3]) >= 0 {
		t = t[:n-2]
	} else if n > 1 && (t[n-1] == 'B' || t[n-1] == 'I') && strings.IndexByte(suffixes[1:], t[n-2]) >= 0 {
		t = t[:n-1]
	}
	if n := len(t); n > 0 {
		if p := strings.IndexByte(suffixes, t[n-1]); p >= 0 {
			return strings.TrimSuffix(t[:n-1], " "), p
		}
	}
	return t, 0
}

func digits(s string) bool {
	for _, c := range s {
		if c < '0' || c > '9' {
			return false
		}
	}
	return true
}

// scale is decimal whole times 1024^power; not ok when that exceeds 64 bits.
func scale(whole string, power int) (uint64, bool) {
	var n uint64
	for _, c := range whole {
		hi, lo := bits.Mul64(n, 10)
		sum, carry := bits.Add64(lo, uint64(c-'0'), 0)
		if hi != 0 || carry != 0 {
			return 0, false
		}
		n = sum
	}
	if bits.Len64(n)+10*power > 64 {
		return 0, false
	}
	return n << (10 * power), true
}

// scaleFraction is 0.fraction times 1024^power, exact or not.
func scaleFraction(fraction string, power int) (uint64, bool) {
	fraction = strings.TrimRight(fraction, "0")
	// 10^18 is what fits; a longer one is no whole number of bytes but for freaks
	if len(fraction) > 18 {
		return 0, false
	}
	var num, den uint64 = 0, 1
	for _, c := range fraction {
		num, den = num*10+uint64(c-'0'), den*10
	}
	hi, lo := bits.Mul64(num, 1<<(10*power))
	quo, rem := bits.Div64(hi, lo, den) // num < den, so hi < den and this cannot overflow
	return quo, rem == 0
}

// Human writes a size in the largest unit that it reaches, with one decimal below ten.
func Human(bytes uint64) string {
	power := max(0, (bits.Len64(bytes)-1)/10)
	if power == 0 {
		return fmt.Sprintf("%d B", bytes)
	}
	size, decimals := float64(bytes)/float64(uint64(1)<<(10*power)), 0
	if size < 10 {
		decimals = 1
	}
	return fmt.Sprintf("%.*f %cB", decimals, size, suffixes[power])
}

// Count prints a number with the singular or the plural of its noun.
func Count(n int, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprint(n, " ", many)
}

// Some lists at most so many names, and counts the others: "a, b and 3 more".
func Some(names []string, most int) string {
	if len(names) > most {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), len(names)-most)
	}
	return strings.Join(names, ", ")
}

package state

import (
	"regexp"
	"sync"
)

// lazyPattern compiles an expression at its first use. Those with counted repetitions are slow to
// compile, and most runs of the program need none of them.
func lazyPattern(expr string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(expr) })
}

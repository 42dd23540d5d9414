package seeded

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
)

// OutcomePrefix begins the line of output in which a test hands its Outcome to tests/replay.
const OutcomePrefix = "seeded: outcome "

// Outcome is what happened in one run.
type Outcome struct {
	Seen  []string    // each name once
	Parts []string    // the features and faults, all pairs of which should meet in some run
	Apart [][2]string // pairs of them that cannot
	Must  []string    // what has to happen in some run of a batch of at least MustWithin
}

// MustWithin is the size from which a batch fails if it lacks something of Outcome.Must.
const MustWithin = 500

// Coverage adds up the outcomes of runs.
type Coverage struct {
	mu    sync.Mutex
	runs  int
	seen  map[string]int
	met   map[[2]string]bool
	parts []string
	apart [][2]string
	must  []string
}

// Cover returns a Coverage that is reported at the end of the test.
func Cover(t *testing.T) *Coverage {
	c := &Coverage{}
	if os.Getenv(RunVariable) == "" {
		t.Cleanup(func() {
			fmt.Print(c)
			if err := c.Err(); err != nil {
				t.Error(err)
			}
		})
	}
	return c
}

// Add counts one run.
func (c *Coverage) Add(o Outcome) {
	if os.Getenv(RunVariable) != "" {
		line, _ := json.Marshal(o)
		fmt.Printf("%s%s\n", OutcomePrefix, line)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.runs++; c.seen == nil {
		c.seen, c.met = map[string]int{}, map[[2]string]bool{}
	}
	c.parts, c.apart, c.must = o.Parts, o.Apart, o.Must
	for _, a := range o.Seen {
		c.seen[a]++
		for _, b := range o.Seen {
			c.met[[2]string{a, b}] = true
		}
	}
}

// Err names what had to happen in a batch of this size, and has not.
func (c *Coverage) Err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	missing := slices.DeleteFunc(slices.Clone(c.must), func(what string) bool { return c.seen[what] > 0 })
	if c.runs < MustWithin || len(missing) == 0 {
		return nil
	}
	return fmt.Errorf("in none of %d runs: %s", c.runs, strings.Join(missing, "; "))
}

// String says in how many runs each thing happened, and which pairs were never in one run.
func (c *Coverage) String() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.seen) == 0 {
		return ""
	}
	var b strings.Builder
	fmt.Fprintf(&b, "of %d runs:\n", c.runs)
	for _, what := range slices.Sorted(maps.Keys(c.seen)) {
		fmt.Fprintf(&b, "%6d  %s\n", c.seen[what], what)
	}
	if len(c.parts) > 0 {
		c.writePairs(&b)
	}
	return b.String()
}

func (c *Coverage) writePairs(out *strings.Builder) {
	var met, apart, missing int
	var absent []string
	for i, a := range c.parts {
		var strangers []string
		for _, b := range c.parts[i+1:] {
			switch {
			case c.met[[2]string{a, b}]:
				met++
			case slices.Contains(c.apart, [2]string{a, b}) || slices.Contains(c.apart, [2]string{b, a}):
				apart++
			default:
				if missing++; c.seen[b] > 0 {
					strangers = append(strangers, b)
				}
			}
		}
		if c.seen[a] == 0 {
			absent = append(absent, a)
		} else if len(strangers) > 0 {
			fmt.Fprintf(out, "%s never met: %s\n", a, strings.Join(strangers, ", "))
		}
	}
	if len(absent) > 0 {
		fmt.Fprintf(out, "in no run: %s\n", strings.Join(absent, ", "))
	}
	fmt.Fprintf(out, "pairs of features and faults: %d met, %d never met, %d cannot meet\n", met, missing, apart)
}

package main

import (
	"fmt"
	"path/filepath"
	"strings"
)

// causesFile explains each failure in the gate's record after which the test passed unchanged.
const causesFile = "tests/gate/causes"

// outputFile is where the gate keeps the output of a failure.
func (e entry) outputFile() string {
	return filepath.Join(localDir, "failure-"+e.ended+"-"+strings.ReplaceAll(e.name, "/", "-"))
}

// hasCause reports whether a line "TIME TEST: CAUSE" explains a failure.
func hasCause(causes string, failure entry) bool {
	for line := range strings.Lines(causes) {
		cause, found := strings.CutPrefix(line, failure.ended+" "+failure.name+":")
		if found && strings.TrimSpace(cause) != "" {
			return true
		}
	}
	return false
}

// checkCauses prints each failure that a pass has followed. It fails if the test passed unchanged,
// and nobody has said why.
func checkCauses(t *tree, r record, jobs []*job) (err error) {
	for _, j := range jobs {
		var failures []entry
		for _, e := range r[j.name] {
			if e.outcome.bad() {
				failures = append(failures, e)
			}
			if e.outcome != passed {
				continue
			}
			for _, f := range failures {
				if !printRecovery(f, e, t.text[causesFile]) {
					err = errFailed
				}
			}
			failures = nil
		}
	}
	return err
}

// printRecovery returns false if the failure lacks its cause.
func printRecovery(f, pass entry, causes string) bool {
	how := "after a change"
	if f.sameTree(pass) {
		how = "unchanged"
	}
	fmt.Printf("later passed %s: %s (%s at %s, %s)\n", how, f.name, f.outcome, f.commit, f.ended)
	if f.outcome != failed || !f.sameTree(pass) || hasCause(causes, f) {
		return true
	}
	fmt.Printf("    It passed unchanged after a failure. Find the cause in %s,\n    and add to %s: %s %s: CAUSE\n",
		f.outputFile(), causesFile, f.ended, f.name)
	return false
}

package main

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"syscall"
)

const (
	gateRecord  = "tests/gate/record"  // only the gate writes to it
	localDir    = ".test"              // git ignores it
	localRecord = localDir + "/record" // of all other runs
)

type outcome string

const (
	passed   outcome = "pass"
	failed   outcome = "FAIL"
	skipped  outcome = "SKIP"   // as a whole or in part
	exempted outcome = "exempt" // skipped as a whole, which exemptFile allows
)

func (o outcome) bad() bool { return o == failed || o == skipped }

// entry is one line of a record. It has no free text, which could name a machine's paths.
type entry struct {
	ended           string
	outcome         outcome
	name, commit    string
	seed            uint64
	wall, cpu       float64 // in seconds
	inputs, product string  // digests
}

func (e entry) String() string {
	return fmt.Sprintf("%s %s %s commit=%s seed=%d wall=%.1f cpu=%.1f inputs=%s product=%s",
		e.ended, e.outcome, e.name, e.commit, e.seed, e.wall, e.cpu, e.inputs, e.product)
}

func parseEntry(line string) (e entry, err error) {
	_, err = fmt.Sscanf(line, "%s %s %s commit=%s seed=%d wall=%f cpu=%f inputs=%s product=%s\n",
		&e.ended, &e.outcome, &e.name, &e.commit, &e.seed, &e.wall, &e.cpu, &e.inputs, &e.product)
	if err != nil || !slices.Contains([]outcome{passed, failed, skipped, exempted}, e.outcome) || !(e.wall >= 0 && e.cpu >= 0) {
		return e, errors.New("this line is no result: delete it")
	}
	return e, nil
}

// record has the entries of each job, in the order of the file.
type record map[string][]entry

func readRecord(file string) (record, error) {
	data, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	r := record{}
	for i, line := range strings.Split(string(data), "\n") {
		if line == "" || line[0] == '#' {
			continue
		}
		e, err := parseEntry(line)
		if err != nil {
			return nil, fmt.Errorf("%s:%d: %w", file, i+1, err)
		}
		r[e.name] = append(r[e.name], e)
	}
	return r, nil
}

const recordHead = "# Each test's last result and its failures. `scripts/test` writes this file: see docs/develop/testing.md.\n"

// addEntry writes the record again with e, in the order of the jobs' names. It reads the file each
// time, since git or another run may have replaced it.
func addEntry(file string, e entry) error {
	lock, err := os.Open(localDir)
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return err
	}
	r, err := readRecord(file)
	if err != nil {
		return err
	}
	r[e.name] = append(r[e.name], e)
	text := []byte(recordHead)
	for _, name := range slices.Sorted(maps.Keys(r)) {
		for _, e := range worthKeeping(r[name]) {
			text = fmt.Appendln(text, e)
		}
	}
	const next = localDir + "/record.next"
	if err := os.WriteFile(next, text, 0o666); err != nil {
		return err
	}
	return os.Rename(next, file)
}

// worthKeeping returns a job's last result and its failures. Two earlier passes stay too: the last
// one, which says how long a failing job takes, and one that shows a failure to be flaky.
func worthKeeping(entries []entry) (kept []entry) {
	timed, _ := lastPass(entries)
	for i, e := range entries {
		flaky := i > 0 && entries[i-1].outcome.bad() && e.outcome == passed && e.sameTree(entries[i-1])
		if e.outcome.bad() || i == len(entries)-1 || e == timed || flaky {
			kept = append(kept, e)
		}
	}
	return slices.Compact(kept)
}

func (e entry) sameTree(other entry) bool {
	return e.inputs == other.inputs && e.product == other.product
}

func lastPass(entries []entry) (entry, bool) {
	for _, e := range slices.Backward(entries) {
		if e.outcome == passed {
			return e, true
		}
	}
	return entry{}, false
}

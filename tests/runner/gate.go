package main

import (
	"fmt"
	"strings"
)

// standing is what the newest result of a job says about this tree.
type standing string

const (
	current  standing = "passed"
	older    standing = "passed with an older product"
	excused  standing = "exempt"
	missing  standing = "never run"
	outdated standing = "outdated"
	failing  standing = "failed or skipped"
)

func (s standing) counts() bool { return s == current || s == older || s == excused }

func (r record) standing(t *tree, j *job) standing {
	entries := r[j.name]
	if len(entries) == 0 {
		return missing
	}
	switch e := entries[len(entries)-1]; {
	case e.outcome.bad():
		return failing
	case e.inputs != t.digest(j):
		return outdated
	case e.outcome == exempted:
		return excused
	case e.product != t.productDigest():
		return older
	}
	return current
}

// checkGate lists all jobs that have not simply passed, and fails unless the record is complete.
func checkGate(t *tree, r record, jobs []*job) error {
	lines := map[standing][]string{}
	for _, j := range jobs {
		s, line := r.standing(t, j), j.name
		if entries := r[j.name]; s != missing {
			line += " at " + entries[len(entries)-1].commit
		}
		lines[s] = append(lines[s], line)
	}
	var totals []string
	err := checkCauses(t, r, jobs)
	complete := true
	for _, s := range []standing{current, older, excused, missing, outdated, failing} {
		totals = append(totals, fmt.Sprint(len(lines[s]), " ", s))
		for _, line := range lines[s] {
			if s != current {
				fmt.Printf("%s: %s\n", s, line)
			}
			if !s.counts() {
				complete, err = false, errFailed
			}
		}
	}
	fmt.Println(strings.Join(totals, ", "))
	if !complete {
		fmt.Println("The record is incomplete. To continue, run: scripts/test gate")
	}
	return err
}

// printTimes prints the sums of each job's last pass.
func printTimes(r record, jobs []*job) {
	fmt.Printf("%5s %8s %7s %5s\n", "tests", "measured", "minutes", "CPU")
	row := func(title string, has func(*job) bool) {
		var measured, wall, cpu float64
		members := filter(jobs, has)
		for _, j := range members {
			if e, ok := lastPass(r[j.name]); ok {
				measured, wall, cpu = measured+1, wall+e.wall, cpu+e.cpu
			}
		}
		if measured > 0 {
			fmt.Printf("%5d %8.0f %7.0f %5.0f  %s\n", len(members), measured, wall/60, cpu/60, title)
		}
	}
	row("the whole gate", func(*job) bool { return true })
	row("ci", func(j *job) bool { return j.tiers&ci != 0 })
	shown := []string{"short", "core", "lint", "go", "race", "mutations", "end-to-end", "site"}
	for _, part := range shown {
		row(part, func(j *job) bool { return within(j.name, part) })
	}
	row("simulations and the rest", func(j *job) bool { return !withinAny(j.name, shown...) })
}

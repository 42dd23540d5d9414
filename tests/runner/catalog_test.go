package main

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"
)

func realCatalog(t *testing.T) *catalog {
	t.Chdir("../..")
	tree, err := readTree()
	if err != nil {
		t.Fatal(err)
	}
	c := &catalog{tree: tree, fixedSeeds: true}
	if err := allJobs(c); err != nil {
		t.Fatal(err)
	}
	return c
}

func TestCatalogMatchesTheTree(t *testing.T) {
	c := realCatalog(t)
	known := map[string]int{}
	for _, j := range c.jobs {
		known[j.name]++
	}
	for _, j := range c.jobs {
		for _, name := range slices.Concat(j.prepared, j.after, []string{j.name}) {
			if known[name] != 1 {
				t.Errorf("%s: %d jobs have the name %s", j.name, known[name], name)
			}
		}
	}
	for part, dirs := range subjects {
		if !slices.Contains(partsOf(c.jobs), part) {
			t.Errorf("subjects: %s is no part", part)
		}
		for dir := range strings.FieldsSeq(dirs) {
			if !slices.ContainsFunc(c.tree.names, func(f string) bool { return includes(dir, f) && includes(theProduct, f) }) {
				t.Errorf("subjects: the product has no %s", dir)
			}
		}
	}
	if _, err := parseExemptions(c.tree.text[exemptFile]); err != nil {
		t.Error(err)
	}
}

func TestHuntsRepeatWithReplicationAndTheStore(t *testing.T) {
	c := realCatalog(t)
	hunts := filter(c.jobs, func(j *job) bool {
		return j.name == "aimed" || j.name == "site" || strings.Contains(j.name, "powercut")
	})
	if len(hunts) < 4 {
		t.Fatalf("only %d tests found", len(hunts))
	}
	for _, file := range []string{"cluster/replica/takeover.go", "cluster/client/op.go", "objstore/journal.go"} {
		before := map[*job]string{}
		for _, j := range hunts {
			before[j] = c.tree.digest(j)
		}
		c.tree.text[file] += "\n"
		clear(c.tree.sums)
		for _, j := range hunts {
			if j.tiers&gate == 0 || c.tree.digest(j) == before[j] {
				t.Errorf("the gate does not repeat %s after a change of %s", j.name, file)
			}
		}
	}
}

func TestMutationsRepeatWithTheirPackages(t *testing.T) {
	jobs := realCatalog(t).jobs
	j := jobs[slices.IndexFunc(jobs, func(j *job) bool { return j.name == "mutations/store" })]
	for file, want := range map[string]bool{"objstore/x.go": true, "tests/world/x_test.go": true, "internal/nvme/x.go": false} {
		if got := slices.ContainsFunc(j.inputs, func(input string) bool { return includes(input, file) }); got != want {
			t.Errorf("a change of %s repeats %s: %v, want %v", file, j.name, got, want)
		}
	}
}

// The whole gate, with random records and jobs that end in a random order.
func TestSchedule(t *testing.T) {
	c := realCatalog(t)
	tests, _ := c.choose(gate, nil)
	jobs := append(c.preparations(tests), tests...)
	for _, processors := range []int{1, 2, 16} {
		rng := rand.New(rand.NewPCG(1, uint64(processors)))
		for _, j := range tests {
			j.estimate([]entry{{outcome: passed, wall: 100 * rng.Float64(), cpu: 50 * rng.Float64()}})
			j.failedBefore = rng.IntN(10) == 0
		}
		s, ended := newSchedule(jobs, processors), map[string]bool{}
		for len(ended) < len(jobs) {
			for j := s.next(); j != nil; j = s.next() {
				for _, name := range slices.Concat(j.prepared, j.after) {
					if !ended[name] {
						t.Fatalf("%s starts before %s has ended", j.name, name)
					}
				}
			}
			foreground := filter(s.running, func(j *job) bool { return j.kind != background })
			if len(s.running) == 0 || len(foreground) > jobsMax {
				t.Fatalf("%d jobs run, and %d are left", len(s.running), len(s.pending))
			}
			if len(foreground) > 1 && slices.ContainsFunc(foreground, func(j *job) bool { return j.kind == timed }) {
				t.Fatal("a timed job is not alone")
			}
			j := s.running[rng.IntN(len(s.running))]
			s.ended(j)
			ended[j.name] = true
		}
	}
}

func TestScheduleFollowsTheRecord(t *testing.T) {
	recorded := func(name string, entries ...entry) *job {
		j := &job{name: name, kind: waits}
		j.estimate(entries)
		return j
	}
	s := newSchedule([]*job{
		recorded("idle", entry{outcome: passed, wall: 10, cpu: 1}),
		recorded("busy", entry{outcome: passed, wall: 50, cpu: 50}, entry{outcome: passed, wall: 500, cpu: 50}),
		recorded("longest", entry{outcome: passed, wall: 600, cpu: 900}),
		recorded("failed", entry{outcome: failed}),
	}, 2)
	var names []string
	for j := s.next(); j != nil; j = s.next() {
		names = append(names, j.name)
	}
	if got, want := strings.Join(names, " "), "failed longest idle"; got != want {
		t.Errorf("%q start, want %q", got, want)
	}
}

func FuzzHeader(f *testing.F) {
	f.Add("#!/bin/sh\n# kind: waits\n# needs: root fio\n# limit: 90\n# long: why\ntrue\n# kind: no\n")
	f.Add("# limit: 99999999999999")
	f.Fuzz(func(t *testing.T, text string) {
		if h, err := parseHeader(text); err == nil && (h.limit < time.Second || !slices.Contains([]kind{waits, computes, timed}, h.kind)) {
			t.Errorf("accepted %+v", h)
		}
	})
}

func FuzzEntry(f *testing.F) {
	f.Add(entry{"2026-01-01T00:00:00Z", passed, "go/nbd", "0123abcd+", 7, 1.5, 2, "aa", "bb"}.String())
	f.Add("<<<<<<< HEAD")
	f.Fuzz(func(t *testing.T, line string) {
		if e, err := parseEntry(line); err == nil {
			if again, err := parseEntry(e.String()); err != nil || again.String() != e.String() {
				t.Errorf("%v is read as %v: %v", e, again, err)
			}
		}
	})
}

func FuzzExemptions(f *testing.F) {
	f.Add("# why\n\n^a: b$\n")
	f.Add("(")
	f.Fuzz(func(t *testing.T, text string) {
		patterns, _ := parseExemptions(text)
		for _, p := range patterns {
			if p.String() == "" {
				t.Error("an empty line exempts every test")
			}
		}
	})
}

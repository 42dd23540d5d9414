package main

import (
	"os"
	"slices"
	"strings"
	"testing"
)

func draw(seed uint64, days int, only ...string) (list []entry) {
	p := newPlan(seed, true, only)
	for range days {
		list = append(list, p.next())
	}
	return list
}

func TestASeedGivesItsOwnDays(t *testing.T) {
	if !slices.Equal(draw(1, 50), draw(1, 50)) {
		t.Error("one seed gives different days")
	}
	if slices.Equal(draw(1, 50), draw(2, 50)) {
		t.Error("two seeds give the same days")
	}
}

func TestEverythingComesAndFits(t *testing.T) {
	type pair struct {
		*step
		*trouble
	}
	pairs := map[pair]bool{}
	for seed := range uint64(300) {
		names := map[string]bool{}
		for _, e := range draw(seed, 80) {
			pairs[pair{e.step, e.trouble}] = true
			if e.step != nil {
				names[e.step.name] = true
			}
			if e.trouble != nil {
				names[e.trouble.name] = true
			}
			if e.step == upgrade && e.number != 1 {
				t.Fatalf("seed %d: %v", seed, e)
			}
		}
		if delete(names, upgrade.name); len(names) != len(steps)+len(troubles) {
			t.Fatalf("seed %d has only %v", seed, names)
		}
	}
	if pairs[pair{}] {
		t.Error("a day is empty")
	}
	for _, tr := range troubles {
		if !pairs[pair{nil, tr}] {
			t.Errorf("%s never comes alone", tr.name)
		}
		for _, s := range append(steps, upgrade) {
			if bears := s.bears&tr.kind != 0; pairs[pair{s, tr}] != bears {
				t.Errorf("%s with %s: bears is %v", s.name, tr.name, bears)
			}
		}
	}
}

func TestOnly(t *testing.T) {
	for only, want := range map[string]string{"migrate": "migrate", "blackout": "blackout", "power-off,blackout": "power-off blackout"} {
		for _, e := range draw(1, 30, strings.Split(only, ",")...) {
			if e.step == nil && e.trouble == nil || e.step != nil && !strings.Contains(want, e.step.name) ||
				e.trouble != nil && !strings.Contains(want, e.trouble.name) {
				t.Errorf("only %s: %v", only, e)
			}
		}
	}
	if checkNames([]string{"migrate", "upgrade"}) != nil || checkNames([]string{"migration"}) == nil {
		t.Error("names are checked wrongly")
	}
}

func TestThePageHasBothTables(t *testing.T) {
	page, err := os.ReadFile("../../docs/develop/site.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names() {
		if !strings.Contains(string(page), "| `"+name+"` |") {
			t.Errorf("docs/develop/site.md has no row for %s", name)
		}
	}
}

package main

import (
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// plan draws a site and its days. It depends only on the seed, never on what has happened, so a
// seed always gives the same days. Their timing does not repeat exactly.
type plan struct {
	seed     uint64
	witness  bool // two servers and a witness, instead of three servers
	upgrades bool // the site begins with the earlier release, and its first day is the upgrade

	days     int
	steps    deck[*step]
	troubles deck[*trouble]
}

// entry is one day. It has a step, a trouble, or both.
type entry struct {
	number  int
	step    *step
	trouble *trouble
	delay   time.Duration // from the beginning of the step to that of the trouble
	length  time.Duration // of the trouble
	rest    time.Duration // before the day
}

func newPlan(seed uint64, mayUpgrade bool, only []string) *plan {
	p := &plan{seed: seed}
	r := p.rand("site")
	p.witness = r.IntN(3) == 0
	p.upgrades = mayUpgrade && (r.IntN(3) == 0 && only == nil || slices.Contains(only, upgrade.name))
	for _, s := range steps {
		if only == nil || slices.Contains(only, s.name) {
			p.steps.all = append(p.steps.all, slices.Repeat([]*step{s}, s.weight)...)
		}
	}
	for _, t := range troubles {
		if only == nil || slices.Contains(only, t.name) {
			p.troubles.all = append(p.troubles.all, t)
		}
	}
	return p
}

// rand returns the numbers for one purpose, which do not depend on those of the others.
func (p *plan) rand(purpose ...any) *rand.Rand {
	hash := fnv.New64a()
	fmt.Fprintln(hash, purpose...)
	return rand.New(rand.NewPCG(p.seed, hash.Sum64()))
}

func (p *plan) next() entry {
	p.days++
	r := p.rand("day", p.days)
	e := entry{number: p.days, delay: between(r, 0, 4*time.Second), length: between(r, time.Second, 12*time.Second)}
	if r.IntN(4) == 0 {
		e.length = between(r, 35*time.Second, 50*time.Second) // longer than a request may wait
	}
	kind := r.IntN(6)
	// --direct returns to the node only after a minute.
	e.rest = time.Duration(pick(r, []int{0, 0, 5, 10, 10, 70})) * time.Second
	if p.upgrades && p.days == 1 {
		e.step, e.delay = upgrade, 5*e.delay
	} else if kind != 0 || len(p.troubles.all) == 0 {
		e.step = p.steps.draw(r, func(*step) bool { return true })
	}
	if kind != 1 || e.step == nil {
		e.trouble = p.troubles.draw(r, func(t *trouble) bool { return e.step == nil || e.step.bears&t.kind != 0 })
	}
	return e
}

func (p *plan) String() string {
	text := map[bool]string{false: "three servers", true: "two servers and a witness"}[p.witness]
	if p.upgrades {
		text += ", beginning with the earlier release"
	}
	return text
}

func (e entry) String() string {
	var parts []string
	if e.step != nil {
		parts = append(parts, e.step.name)
	}
	if e.trouble != nil {
		parts = append(parts, fmt.Sprintf("%s for %v", e.trouble.name, e.length.Round(time.Second)))
	}
	return fmt.Sprintf("day %d: %s", e.number, strings.Join(parts, ", with "))
}

// deck deals its cards in a random order, and then all of them again. So even a short run has most.
type deck[T any] struct{ all, left []T }

// draw returns the next card that fits, or the zero value if none does.
func (d *deck[T]) draw(r *rand.Rand, fits func(T) bool) (card T) {
	if len(d.left) == 0 {
		d.left = slices.Clone(d.all)
		r.Shuffle(len(d.left), func(i, j int) { d.left[i], d.left[j] = d.left[j], d.left[i] })
	}
	if i := slices.IndexFunc(d.left, fits); i >= 0 {
		card = d.left[i]
		d.left = slices.Delete(d.left, i, i+1)
	} else if others := slices.DeleteFunc(slices.Clone(d.all), func(c T) bool { return !fits(c) }); len(others) > 0 {
		card = pick(r, others)
	}
	return card
}

// names lists all steps and troubles.
func names() []string {
	known := []string{upgrade.name}
	for _, s := range steps {
		known = append(known, s.name)
	}
	for _, t := range troubles {
		known = append(known, t.name)
	}
	return known
}

func checkNames(only []string) error {
	for _, name := range only {
		if !slices.Contains(names(), name) {
			return fmt.Errorf("there is no %q; there are: %s", name, strings.Join(names(), ", "))
		}
	}
	return nil
}

func pick[T any](r *rand.Rand, list []T) T { return list[r.IntN(len(list))] }

func between(r *rand.Rand, least, most time.Duration) time.Duration {
	return least + time.Duration(r.Int64N(int64(most-least)))
}

package repo

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const (
	ruleList       = "docs/design/rules.md"
	updateRuleList = "UPDATE_DOCS=1 go test ./tests/repo -run RuleList"
	ruleListHead   = "# Rules\n\n" +
		"The code and the tests cite the rules of the design by their codes. This table says which page\n" +
		"defines them. `git grep -w R17` finds the code that keeps a rule, and\n" +
		"[tests/RULES.md](../../tests/RULES.md) names the tests. A \"rule\" without a letter is one of the\n" +
		"store, so R34 and rule 34 are different rules.\n\n" +
		"This page is generated. After you have added a rule, run:\n\n    " + updateRuleList + "\n\n" +
		"| prefix | page, and the numbers on it |\n| --- | --- |\n"
)

// designRule is one rule, as its page defines it.
type designRule struct {
	series      string // "R", "rule " or "invariant "
	number      int
	page, title string
}

func (r designRule) code() string { return r.series + strconv.Itoa(r.number) }

// ruleForms are the ways in which a page defines a rule: by a heading, in a table, or in bold. Each
// matches the series and the number, and ends where the rule's text begins.
var ruleForms = []*regexp.Regexp{
	regexp.MustCompile(`(?m)^#+ (?:<a id="\w+"></a>)?([A-Z]{1,2}|Rule )(\d+)(?:\. .*)?\n\n`),
	regexp.MustCompile(`(?m)^\| (?:<a id="\w+"></a>)?([A-Z]{1,2})(\d+) \| `),
	regexp.MustCompile(`(?m)^\| <a id="(invariant)-(\d+)"></a>\d+ \| `),
	regexp.MustCompile(`(?m)^(?:\| )?(?:<a id="\w+"></a>)?\*\*([A-Z]{1,2})(\d+)\.(?:\*\*)? `),
}

// rulesOf returns each rule of a page once, also if a later table names it again.
func rulesOf(name, page string) (list []designRule) {
	title, _, _ := strings.Cut(strings.TrimPrefix(page, "# "), "\n")
	for _, form := range ruleForms {
		for _, m := range form.FindAllStringSubmatch(page, -1) {
			r := designRule{series: m[1], page: name, title: title}
			if len(r.series) > 2 {
				r.series = strings.ToLower(strings.TrimSpace(r.series)) + " "
			}
			r.number, _ = strconv.Atoi(m[2])
			if !slices.Contains(list, r) {
				list = append(list, r)
			}
		}
	}
	return list
}

// designRules returns all rules, ordered by their codes.
func designRules(t *testing.T) (all []designRule) {
	names, _ := filepath.Glob("docs/design/*.md")
	for _, name := range names {
		page, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, rulesOf(filepath.Base(name), string(page))...)
	}
	slices.SortStableFunc(all, func(a, b designRule) int {
		return cmp.Or(strings.Compare(a.series, b.series), a.number-b.number)
	})
	return all
}

// pagesOf links to the pages of one series, each with the ranges of its numbers.
func pagesOf(series []designRule) string {
	var links []string
	ranges := map[string][]string{}
	for len(series) > 0 {
		first, n := series[0], 1
		for n < len(series) && series[n].page == first.page {
			n++
		}
		link, numbers := fmt.Sprintf("[%s](%s)", first.title, first.page), strconv.Itoa(first.number)
		if n > 1 {
			numbers += fmt.Sprint(" to ", series[n-1].number)
		}
		if ranges[link] == nil {
			links = append(links, link)
		}
		ranges[link], series = append(ranges[link], numbers), series[n:]
	}
	for i, link := range links {
		links[i] += ": " + strings.Join(ranges[link], ", ")
	}
	return strings.Join(links, "; ")
}

func TestRuleListIsCurrent(t *testing.T) {
	var want strings.Builder
	want.WriteString(ruleListHead)
	for rules := designRules(t); len(rules) > 0; {
		n := 0
		for ; n < len(rules) && rules[n].series == rules[0].series; n++ {
			if r := rules[n]; r.number != n+1 {
				t.Fatalf("%s in %s follows number %d: a rule is defined twice, or in none of ruleForms", r.code(), r.page, n)
			}
		}
		fmt.Fprintf(&want, "| %s | %s |\n", strings.TrimSpace(rules[0].series), pagesOf(rules[:n]))
		rules = rules[n:]
	}
	if os.Getenv("UPDATE_DOCS") != "" {
		if err := os.WriteFile(ruleList, []byte(want.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if got, _ := os.ReadFile(ruleList); string(got) != want.String() {
		t.Errorf("%s is out of date. Run:\n\t%s", ruleList, updateRuleList)
	}
}

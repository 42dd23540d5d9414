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
		"The code and the tests cite the rules of the design by their codes. This page has the first sentence\n" +
		"of each rule, and its link leads to the rest. `git grep -w R17` finds the code that keeps a rule.\n" +
		"A \"rule\" without a letter is one of the store, so R34 and rule 34 are different rules.\n\n" +
		"This page is generated. After you have changed a rule, run:\n\n    " + updateRuleList + "\n"
)

// designRule is one rule, as its page defines it.
type designRule struct {
	series         string // "R", "rule " or "invariant "
	number         int
	link, sentence string
	title          string // of its page
	at             int    // on its page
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

var (
	sentenceEnd  = regexp.MustCompile(`[.:]\**(\n\n| \|)|\.\**\s| \||\n\n|$`)
	markdownLink = regexp.MustCompile(`\[([^\]]*)\]\([^)]*\)`)
	headingLine  = regexp.MustCompile(`(?m)^#+ .+$`)
)

func firstSentence(text string) string {
	text = text[:sentenceEnd.FindStringIndex(text)[0]]
	text = markdownLink.ReplaceAllString(strings.ReplaceAll(text, "**", ""), "$1")
	return strings.Join(strings.Fields(text), " ") + "."
}

// rulesOf links a rule without an anchor of its own to the heading above it. Only the first match
// defines a rule: a later table may list its tests.
func rulesOf(name, page string) (list []designRule) {
	own := anchors(page)
	for _, form := range ruleForms {
		for _, at := range form.FindAllStringSubmatchIndex(page, -1) {
			above := headingLine.FindAllString(page[:at[1]], -1)
			r := designRule{series: page[at[2]:at[3]], sentence: firstSentence(page[at[1]:]), title: above[0][2:]}
			if r.number, _ = strconv.Atoi(page[at[4]:at[5]]); len(r.series) > 2 {
				r.series = strings.ToLower(strings.TrimSpace(r.series)) + " "
			}
			anchor := strings.ToLower(strings.ReplaceAll(r.code(), " ", "-"))
			if !slices.Contains(own, anchor) {
				anchor = anchors(above[len(above)-1])[0]
			}
			r.link, r.at = name+"#"+anchor, at[0]
			list = append(list, r)
		}
	}
	slices.SortFunc(list, func(a, b designRule) int { return cmp.Or(strings.Compare(a.code(), b.code()), a.at-b.at) })
	return slices.CompactFunc(list, func(a, b designRule) bool { return a.code() == b.code() })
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

func TestRuleListIsCurrent(t *testing.T) {
	var want strings.Builder
	want.WriteString(ruleListHead)
	var last designRule
	for _, r := range designRules(t) {
		if r.series != last.series {
			fmt.Fprintf(&want, "\n## %s (%s)\n\n| code | rule |\n| --- | --- |\n", r.title, strings.TrimSpace(r.series))
			last.number = 0
		}
		if r.number != last.number+1 {
			t.Errorf("%s in %s follows number %d: a rule is defined twice, or in none of ruleForms", r.code(), r.link, last.number)
		}
		fmt.Fprintf(&want, "| [%s](%s) | %s |\n", r.code(), r.link, r.sentence)
		last = r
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

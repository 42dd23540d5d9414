package repo

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// judging are the directories that make or show the cluster's status.
var judging = []string{"cluster/health", "cluster/monitor", "cluster/admin", "cluster/manage", "cmd/sheep", "internal/app/watch"}

// searching matches the functions of package strings that search or cut a text.
var searching = regexp.MustCompile(`^(Cut|Contains|Has|Trim(Prefix|Suffix)|(Last)?Index|Split|Replace)`)

// sentences are the fields and methods that hold words for people.
var sentences = []string{"Text", "Next", "Title", "Warning", "Words", "Advice"}

// mayCut lists the files that may cut a sentence, and why. None of them chooses advice.
var mayCut = map[string]string{
	"cluster/monitor/causes.go":     "the error of another node arrives as text",
	"cluster/admin/page/verdict.go": "it drops words and full stops that the page's layout has",
	"cmd/sheep/waits.go":            "it drops a word that its own line has",
}

// Words come last: if code read them, a new wording could change the advice.
func TestNothingReadsTheSentencesOfTheStatus(t *testing.T) {
	used := map[string]bool{}
	for name, text := range files(t, ".go") {
		if !anyWithin(path.Dir(name), judging) || strings.HasSuffix(name, "_test.go") {
			continue
		}
		for _, at := range readsOfSentences(t, name, text) {
			if used[name] = true; mayCut[name] == "" {
				t.Errorf("%s searches or cuts a sentence: decide by the finding's code, or the remedy's steps", at)
			}
		}
	}
	for name := range mayCut {
		if !used[name] {
			t.Errorf("%s needs no exception any more", name)
		}
	}
	if len(readsOfSentences(t, "example", `package p; var _ = strings.HasPrefix(d.Next, "none: ")`)) != 1 {
		t.Error("a search in a next step goes unnoticed")
	}
}

func readsOfSentences(t *testing.T, name, text string) (list []token.Position) {
	positions := token.NewFileSet()
	file, err := parser.ParseFile(positions, name, text, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	for n := range ast.Preorder(file) {
		call, ok := n.(*ast.CallExpr)
		if !ok {
			continue
		}
		if f, ok := call.Fun.(*ast.SelectorExpr); !ok || fmt.Sprint(f.X) != "strings" || !searching.MatchString(f.Sel.Name) {
			continue
		}
		for part := range ast.Preorder(call.Args[0]) {
			if field, ok := part.(*ast.SelectorExpr); ok && slices.Contains(sentences, field.Sel.Name) {
				list = append(list, positions.Position(call.Pos()))
			}
		}
	}
	return list
}

package repo

import (
	"regexp"
	"strings"
	"testing"
)

// commentColumns is how wide a comment may be, with tabs of four. Drawings and tables in comments,
// which begin with two blanks or a tab, may be wider.
const commentColumns = 100

var drawing = regexp.MustCompile(`^\s*//(\t|  |[a-z]+:)`)

func TestCommentsFit(t *testing.T) {
	for name, text := range files(t, ".go") {
		for i, line := range strings.Split(text, "\n") {
			wide := len([]rune(strings.ReplaceAll(line, "\t", "    "))) > commentColumns
			if wide && strings.HasPrefix(strings.TrimSpace(line), "//") && !drawing.MatchString(line) {
				t.Errorf("%s:%d: a comment is wider than %d columns", name, i+1, commentColumns)
			}
		}
	}
}

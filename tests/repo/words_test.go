package repo

import (
	"fmt"
	"strings"
	"testing"
)

// manualWordsMax is the size of the pages for users at commit 5e94f80f. A word is what stands
// between white space in a Markdown file, also in examples and tables. In a UTF-8 locale, this
// command gives the same count:
//
//	find docs/{start,use,operate,integrate} -name '*.md' | xargs cat | wc -w
const manualWordsMax = 41548

// manualDirs hold the pages that users read through. Those of docs/reference are for look-up.
var manualDirs = []string{"docs/start", "docs/use", "docs/operate", "docs/integrate"}

// TestManualDoesNotGrow: a new feature has to make room for its text, or newcomers no longer find
// their answers.
func TestManualDoesNotGrow(t *testing.T) {
	pages := files(t, ".md")
	total := 0
	var counts []string
	for _, dir := range manualDirs {
		words := 0
		for name, text := range pages {
			if strings.HasPrefix(name, dir+"/") {
				words += len(strings.Fields(text))
			}
		}
		if words == 0 {
			t.Errorf("%s has no pages: correct manualDirs", dir)
		}
		total += words
		counts = append(counts, fmt.Sprintf("%s %d", dir, words))
	}
	t.Logf("%d of %d words: %s", total, manualWordsMax, strings.Join(counts, ", "))
	if total > manualWordsMax {
		t.Errorf("the pages for users have %d words too many. Cut what they say twice, and move "+
			"tables for look-up to docs/reference and internals to docs/design. Keep the examples, "+
			"do not make sentences denser, and do not raise the limit.", total-manualWordsMax)
	}
}

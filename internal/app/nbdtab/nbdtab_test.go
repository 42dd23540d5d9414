package nbdtab

import (
	"slices"
	"strings"
	"testing"
)

func TestTabQuotes(t *testing.T) {
	for line, want := range map[string]string{
		`a vm --at '2026-12-20 18:00' -r # it's old`: "a|vm|--at|2026-12-20 18:00|-r",
		`a vm --at="10 # ago" -k /run/o'neil`:        "a|vm|--at=10 # ago|-k|/run/o'neil",
		`'a b' --at ''`:                              "'a|b'|--at|",
	} {
		if got := strings.Join(split(line), "|"); got != want {
			t.Errorf("%s has the words %s", line, got)
		}
	}
}

func TestFindUnescapes(t *testing.T) {
	spellings := []string{"büro-1", `b\xc3\xbcro-1`, `b\xc3\xbcro\x2d1`}
	for _, written := range spellings {
		table, _ := parse(strings.NewReader("broken\n" + written + " vm:monday -r -k /a --plain-socket=/b=c"))
		for _, asked := range spellings {
			if l, err := table.Find(asked); err != nil || !slices.Equal(l.Values("k", "plain-socket"), []string{"/a", "/b=c"}) {
				t.Errorf("%s as %s: %v, %v", written, asked, l, err)
			}
		}
	}
}

func FuzzTab(f *testing.F) {
	f.Add("a x -r\n", "a")
	f.Add("ü x --tab", `ü\x41`)
	f.Fuzz(func(t *testing.T, text, name string) {
		table, _ := parse(strings.NewReader(text))
		l, err := table.Find(name)
		if err == nil && (len(l.Words) == 0 || !strings.Contains(text, l.Words[0])) {
			t.Errorf("%q of %q became %q", name, text, l.Words)
		}
		if back := Unescape(Escape(name)); back != name {
			t.Errorf("%q comes back as %q", name, back)
		}
	})
}

package plain

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"
)

func TestText(t *testing.T) {
	for text, want := range map[string]string{
		"büro 日本 \\ 👩\u200d💻":   "büro 日本 \\ 👩\u200d💻",
		"a\nb\r\t\x1b[2Kc":      `a\nb\r\t\x1b[2Kc`,
		"\u009b\x9b\x7f":        `\u009b\x9b\u007f`,
		"a\u2028b\u202ec\ufffd": `a\u2028b\u202ec` + "\ufffd",
	} {
		if got := Text(text); got != want {
			t.Errorf("Text(%q) = %q, want %q", text, got, want)
		}
	}
	if got := Line("a\nb\n"); got != `a\nb`+"\n" {
		t.Errorf("Line: %q", got)
	}
}

func TestFprintf(t *testing.T) {
	var b strings.Builder
	Fprintf(&b, "%-*s|%06x|%.1f|%v|%v|%s\n", 3, "a", uint32(255), 1.0, errors.New("e\n"), []string{"\x1b"}, Lines("1\n2\r"))
	if want := `a  |0000ff|1.0|e\n|[\x1b]|1` + "\n" + `2\r` + "\n"; b.String() != want {
		t.Errorf("got %q, want %q", &b, want)
	}
}

func FuzzText(f *testing.F) {
	for _, seed := range []string{"", "a\n\x1b[1A", "\xc2", "\\\x7f\u009b\u202e\u061c"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if got := Text(text); !utf8.ValidString(got) || strings.ContainsFunc(got, unicode.IsControl) || Text(got) != got {
			t.Errorf("Text(%q) = %q", text, got)
		}
		encoded, _ := json.Marshal(text)
		var back string
		if err := json.Unmarshal([]byte(Lines(encoded).String()), &back); err != nil || utf8.ValidString(text) && back != text {
			t.Errorf("JSON of %q came back as %q, %v", text, back, err)
		}
	})
}

package textfile

import (
	"strings"
	"testing"
	"unicode/utf16"
)

// utf16Of is a text as some editors save it.
func utf16Of(text string, mark bool) string {
	var b strings.Builder
	if mark {
		b.WriteString("\xff\xfe")
	}
	for _, x := range utf16.Encode([]rune(text)) {
		b.WriteByte(byte(x))
		b.WriteByte(byte(x >> 8))
	}
	return b.String()
}

func TestLines(t *testing.T) {
	for name, text := range map[string]string{
		"plain": "größe a\nb\n", "Windows": "größe a\r\nb\r\n", "mark": "\xef\xbb\xbfgröße a\nb", "UTF-16": utf16Of("größe a\r\nb\r\n", true),
	} {
		var got []string
		lines := Lines(strings.NewReader(text))
		for lines.Scan() {
			got = append(got, lines.Text())
		}
		if lines.Err() != nil || strings.Join(got, "|") != "größe a|b" {
			t.Errorf("%s: %q, %v", name, got, lines.Err())
		}
	}
	lines := Lines(strings.NewReader(utf16Of("a b\n", false)))
	if lines.Scan() || lines.Err() == nil || !strings.Contains(lines.Err().Error(), "UTF-8") {
		t.Errorf("UTF-16 without a mark: %q, %v", lines.Text(), lines.Err())
	}
	lines = Lines(strings.NewReader("host1 vm1\rhost2 vm2\r"))
	if lines.Scan() || lines.Err() == nil || !strings.Contains(lines.Err().Error(), "CR alone") {
		t.Errorf("lines that end with CR: %q, %v", lines.Text(), lines.Err())
	}
}

func FuzzLines(f *testing.F) {
	f.Add("\xff\xfea\x00\n\x00")
	f.Fuzz(func(t *testing.T, text string) {
		for lines := Lines(strings.NewReader(text)); lines.Scan(); {
			if strings.ContainsAny(lines.Text(), "\n\x00") {
				t.Errorf("%q", lines.Text())
			}
		}
	})
}

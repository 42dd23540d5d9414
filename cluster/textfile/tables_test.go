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
		"plain": "größe a\nb", "Windows": "größe a\r\nb", "mark": "\xef\xbb\xbfgröße a\nb", "CR alone": "größe a\rb",
		"UTF-16": utf16Of("größe a\r\nb", true), "UTF-16 without a mark": utf16Of("größe a\nb", false),
	} {
		got, err := Lines(strings.NewReader(text))
		if err != nil || strings.Join(got, "|") != "größe a|b" {
			t.Errorf("%s: %q, %v", name, got, err)
		}
	}
	for text, want := range map[string]string{"QFI\xfb\x00\x00": "UTF-8", strings.Repeat("a", tableBytesMax+1): "64 MiB"} {
		if _, err := Lines(strings.NewReader(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.10q: %v", text, err)
		}
	}
}

func FuzzLines(f *testing.F) {
	f.Add("\xff\xfea\x00\n\x00")
	f.Fuzz(func(t *testing.T, text string) {
		lines, _ := Lines(strings.NewReader(text))
		if strings.ContainsAny(strings.Join(lines, ""), "\r\n\x00") {
			t.Errorf("%q", lines)
		}
	})
}

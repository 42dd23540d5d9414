package textfile

import (
	"strings"
	"testing"
)

var savedAs = []string{
	"ab+c=", " ab+c= \t\n\n", "\xef\xbb\xbfab+c=\r\n", "ab+c=\r", "ab+c=\u00a0",
	"\xff\xfea\x00b\x00+\x00c\x00=\x00\r\x00\n\x00", "\xfe\xff\x00a\x00b\x00+\x00c\x00=",
	"a\x00b\x00+\x00c\x00=\x00", "\x00a\x00b\x00+\x00c\x00=",
	"KEY=ab+c=\n", "export KEY='ab+c='\n", `"ab+c="`,
}

func TestValue(t *testing.T) {
	for _, file := range savedAs {
		if got := Value(Decode([]byte(file))); got != "ab+c=" {
			t.Errorf("%q gives %q", file, got)
		}
	}
	for _, padded := range []string{"abc=", "ab=="} {
		if got := Value(padded); got != padded {
			t.Errorf("%q gives %q", padded, got)
		}
	}
}

func FuzzDecode(f *testing.F) {
	for _, file := range savedAs {
		f.Add([]byte(file))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if text := Decode(b); strings.Contains(text, "\r") || !strings.Contains(text, Value(text)) {
			t.Errorf("%q gives %q", b, text)
		}
	})
}

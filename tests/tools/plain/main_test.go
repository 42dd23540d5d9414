package main

import (
	"strings"
	"testing"
)

func TestFaults(t *testing.T) {
	old := map[string]bool{essence("\t\tif a = Old(); b {}"): true}
	for _, c := range []struct{ file, code, want string }{
		{"x.go", "if err := f(); err != nil {}", ""},
		{"x.go", "if a.b, c = f(); a.b.c > 0 {}", ""},
		{"x.go", "if a = f(); b {}", "x.go:2: the condition does not use"},
		{"x.go", "if a.b = f(); a.c {}", "does not use"},
		{"x_test.go", "if a {} else if b := f(); c {}", "does not use"},
		{"x.go", "if a = old(); b {}", ""},
		{"x.go", "if a && b || c {}", ""},
		{"x.go", "if a && !(b ||\nc) && d {}", "is long"},
		{"x.go", "for a && b && c && d {}", "is long"},
		{"x.go", "for {}", ""},
		{"x.go", "switch { case a, a || b || c || d: }", "is long"},
		{"x.go", "named := a || b || c || d", ""},
		{"x_test.go", "if a || b || c || d {}", ""},
	} {
		found, err := faults(c.file, "package p; func f() {\n"+c.code+"\n}", old)
		got := strings.Join(found, "\n")
		if err != nil || !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s: %q, %v; want %q", c.code, got, err, c.want)
		}
	}
}

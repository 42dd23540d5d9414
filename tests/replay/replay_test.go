package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/tests/seeded"
)

func TestOverlayFitsOneGo(t *testing.T) {
	fitting := toolchain{GOVERSION: overlayFits + ".1", GOOS: "linux", GOARCH: "amd64", GOROOT: t.TempDir(), GOMODCACHE: "/cache"}
	for why, change := range map[string]func(*toolchain){
		"this is go1.99.0":   func(tc *toolchain) { tc.GOVERSION = "go1.99.0" },
		"on linux/arm64":     func(tc *toolchain) { tc.GOARCH = "arm64" },
		"has downloaded":     func(tc *toolchain) { tc.GOROOT = "/cache/toolchain" },
		"proc.go: no such f": func(*toolchain) {},
	} {
		tc := fitting
		change(&tc)
		if _, err := tc.overlay(); err == nil || !strings.Contains(err.Error(), why) {
			t.Errorf("%+v: %v, want %q", tc, err, why)
		}
	}
}

func TestEditStaysInItsFunction(t *testing.T) {
	const text = "\nfunc a() {\n\tx()\n}\n\nfunc b() {\n\tx()\n\ty()\n}\n"
	if got, err := (edit{"f.go", "func b(", "x()", "z(); $"}).apply(text); err != nil || got != strings.Replace(text, "x()\n\ty", "z(); x()\n\ty", 1) {
		t.Errorf("%q, %v", got, err)
	}
	for _, e := range []edit{{"f.go", "func a(", "y()", ""}, {"f.go", "func c(", "x()", ""}, {"f.go", "", "z()", ""}} {
		if _, err := e.apply(text); err == nil {
			t.Errorf("%+v fits", e)
		}
	}
}

func TestDriversExist(t *testing.T) {
	for _, d := range seeded.Drivers {
		files, _ := filepath.Glob(filepath.Join("../..", d.Package, "*_test.go"))
		found := false
		for _, name := range files {
			text, _ := os.ReadFile(name)
			found = found || strings.Contains(string(text), "\nfunc "+d.Test+"(")
		}
		if !found {
			t.Errorf("%s has no %s", d.Package, d.Test)
		}
	}
}

func TestArguments(t *testing.T) {
	for args, want := range map[string]string{
		"robot 3 5-7 9.2 -robot.mirror": "[3 5 6 7 9.2] [-robot.mirror]",
		"":                              "name a driver",
		"sheep 1":                       `no driver "sheep"`,
		"robot":                         "name seeds",
		"robot x":                       `"x" is not SEED`,
		"robot 1-":                      `"" is not SEED`,
		"robot 7-5":                     "lower seed first",
		"robot 0-18446744073709551615":  "at most",
	} {
		b, err := parse(strings.Fields(args))
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint(b.runs, b.flags)
		}
		if !strings.Contains(got, want) {
			t.Errorf("%q: %s, want %s", args, got, want)
		}
	}
}

// fake is a batch of one run, whose test is a shell script.
func fake(t *testing.T, script string) (*batch, *strings.Builder) {
	out := &strings.Builder{}
	b := &batch{driver: seeded.Driver{Name: "fake", Test: "TestFake"}, runs: []seeded.Run{{Seed: 7, Schedule: 2}},
		flags: []string{"-x=1"}, binary: filepath.Join(t.TempDir(), "test"), exact: true, out: out}
	if err := os.WriteFile(b.binary, []byte("#!/bin/sh\n"+script), 0o755); err != nil {
		t.Fatal(err)
	}
	return b, out
}

func TestVerdicts(t *testing.T) {
	*twice = true
	defer func() { *twice = false }()
	const pass, trace = "echo '--- PASS: TestFake/7 (1s)'\n", "echo " + seeded.TracePrefix
	for script, want := range map[string]string{
		pass + trace + "a":          "1 passed, 0 failed, 1 repeated exactly",
		pass + trace + "a$TEST_LOG": "it does not repeat",
		trace + "a; exit 1":         "again: go run ./tests/replay fake 7.2 -x=1",
		"true":                      "has not run the seed",
	} {
		b, out := fake(t, script)
		err := b.runAll(t.Context())
		if !strings.Contains(out.String(), want) || (err == nil) != strings.HasPrefix(want, "1 passed") {
			t.Errorf("%q: %v, and no %q in\n%s", script, err, want, out)
		}
	}
}

package main

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestTab(t *testing.T) {
	words, err := readTab("../../scripts/systemd/nbdtab.example", "web1")
	if err != nil || !slices.Equal(words, []string{"web1", "-a", "10.0.0.1,10.0.0.2,10.0.0.3", "-c", "/dev/nbd0", "-C", "4"}) {
		t.Errorf("%q, %v", words, err)
	}
	file := filepath.Join(t.TempDir(), "nbdtab")
	os.WriteFile(file, []byte("a x -p 0 # bad port\nf x --bogus\nb\nc x\nc y\nd x --tab a\ne # x\n"), 0o600)
	for line, want := range map[string]int{"--tab nonesuch": exitMissing, "--tab a": exitUsage, "--tab b": exitUsage, "--tab c": exitUsage, "--tab d": exitUsage, "--tab e": exitUsage, "--tab f": exitUsage,
		"--tab a x": exitUsage, "--tab a -r": exitUsage} {
		var errs bytes.Buffer
		code := run(context.Background(), append([]string{"sheep-nbd", "--tab-file", file}, strings.Fields(line)...), new(bytes.Buffer), &errs)
		if strings.HasSuffix(line, "--tab f") && !strings.Contains(errs.String(), file+": the line of f") {
			t.Errorf("%s: which line it was: %s", line, &errs)
		}
		if code != want || strings.Count(errs.String(), "\n") != 1 {
			t.Errorf("%s: exit code %d, want %d: %s", line, code, want, &errs)
		}
	}
	if code := run(context.Background(), []string{"sheep-nbd", "--tab", "a", "--tab-file", file + "x"}, new(bytes.Buffer), new(bytes.Buffer)); code != exitMissing {
		t.Error("no table: exit code", code)
	}
}

func TestDefaultLine(t *testing.T) {
	for instance, name := range map[string]string{"vm-1": "vm-1", "db:monday": "db:monday", `b\xc3\xbcro`: "büro"} {
		words, err := defaultLine("/run/sheep-nbd", instance)
		if err != nil || words[len(words)-1] != name || !slices.Contains(words, "/run/sheep-nbd/"+name+".sock") {
			t.Errorf("%s: %q, %v", instance, words, err)
		}
	}
	for _, instance := range []string{"", "a/b", `a\x2fb`} {
		if words, err := defaultLine("/run/sheep-nbd", instance); err == nil {
			t.Errorf("%q became %q", instance, words)
		}
	}
}

func TestDefaultLineFollowsTheHook(t *testing.T) {
	dir := t.TempDir()
	for _, option := range []string{"direct", "vhost-user"} {
		before, _ := defaultLine(dir, "vm")
		os.WriteFile(filepath.Join(dir, "vm."+option), nil, 0o600)
		after, _ := defaultLine(dir, "vm")
		if slices.Contains(before, "--"+option) || !slices.Contains(after, "--"+option) {
			t.Errorf("%s: %q, and then %q", option, before, after)
		}
	}
}

package quiesce

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func script(t *testing.T, dir, name, text string) string {
	t.Helper()
	path := filepath.Join(dir, name)
	if err := os.WriteFile(path, []byte("#!/bin/sh\n"+text+"\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	return path
}

// runHook asks for the thaw as soon as the guest is frozen.
func runHook(path string, env ...string) (froze bool, err error) {
	hold, thaw := context.WithCancel(context.Background())
	defer thaw()
	err = Program(path, append(env, "PATH="+filepath.Dir(path)+":"+os.Getenv("PATH")))(hold, "web1", "vm1", func() {
		froze = true
		thaw()
	})
	return froze, err
}

func TestMalformedScriptsAreNamed(t *testing.T) {
	for text, want := range map[string]string{"#!/bin/sh\r\n": "CRLF", "#!/usr/bin/env sh\r\n": "CRLF", "": "#!/bin/sh"} {
		path := filepath.Join(t.TempDir(), "hook")
		if err := os.WriteFile(path, []byte(text+"echo frozen; cat\n"), 0o755); err != nil {
			t.Fatal(err)
		}
		if _, err := runHook(path); err == nil || !strings.Contains(err.Error(), want) || errors.Is(err, ErrMayBeFrozen) {
			t.Errorf("%q: %v", text, err)
		}
	}
}

func TestProgram(t *testing.T) {
	for _, c := range []struct {
		name, script string
		froze, stuck bool
		why          string
	}{
		{"good", `[ "$* $SHEEP_VDI" = "web1 vm1" ] && echo frozen && echo frozen && cat`, true, false, ""},
		{"a child keeps the output open", `while [ -e "$0" ]; do sleep 0.1; done & echo frozen; cat`, true, false, ""},
		{"silent", `true`, false, false, `without printing "frozen"`},
		{"refuses", `echo no agent >&2; exit 1`, false, false, "exit status 1): no agent"},
		{"thawed early", `echo frozen; cat; echo too slow; exit 3`, true, false, "too slow"},
		{"cannot thaw", `echo frozen; cat; echo agent is dead; exit 1`, true, true, "agent is dead"},
		{"killed while it freezes", `kill -9 $$`, false, true, "killed"},
		{"a long line", `head -c 4096 /dev/zero | tr '\0' x; echo frozen`, false, false, "xxx..."},
	} {
		t.Run(c.name, func(t *testing.T) {
			froze, err := runHook(script(t, t.TempDir(), "hook", c.script))
			if froze != c.froze || errors.Is(err, ErrMayBeFrozen) != c.stuck || (err == nil) != (c.why == "") || err != nil && !strings.Contains(err.Error(), c.why) {
				t.Errorf("froze: %v, error: %v", froze, err)
			}
		})
	}
	if _, err := runHook(filepath.Join(t.TempDir(), "absent")); !errors.Is(err, os.ErrNotExist) || errors.Is(err, ErrMayBeFrozen) {
		t.Errorf("a hook that does not exist: %v", err)
	}
}

func FuzzReadOutput(f *testing.F) {
	f.Add("frozen\nfrozen\nerror: \x1b[1m no\n")
	f.Add(strings.Repeat("x", 4096) + "frozen\n")
	f.Fuzz(func(t *testing.T, output string) {
		calls := 0
		froze, last := readOutput(strings.NewReader(output), func() { calls++ })
		if calls > 1 || froze != (calls == 1) || len(last) > 300 || strings.ContainsAny(last, "\n\x1b") {
			t.Errorf("%d calls, froze: %v, last line %q", calls, froze, last)
		}
	})
}

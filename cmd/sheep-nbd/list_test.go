package main

import (
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func FuzzSplitBackend(f *testing.F) {
	for _, seed := range []string{"vm", "vm:monday", "a b", "other:a/b/1", "sheepdog:", "sheepdog:/"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if _, target := splitBackend(text); target != "" && !strings.HasPrefix(text, backendPrefix) {
			t.Errorf("%q is taken for ours", text)
		}
		if strings.Contains(text, "/") {
			return
		}
		backend := backendName("id", &state.VDI{Disk: 7}, &options{target: text, readOnly: true})
		if cluster, target := splitBackend(backend); cluster != "id" || target != text {
			t.Errorf("%q is read as %q and %q", backend, cluster, target)
		}
	})
}

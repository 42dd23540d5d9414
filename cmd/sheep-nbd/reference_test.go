package main

import (
	"io"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/internal/app/cli/clitest"
)

// TestCommandReference: docs/reference/sheep-nbd.md is what the program's help says.
func TestCommandReference(t *testing.T) {
	clitest.Check(t, newApp(io.Discard, io.Discard), "../../docs/reference/sheep-nbd.md")
}

func TestHelpManualAndCompletionAgree(t *testing.T) {
	app := func() *cli.App { return newApp(io.Discard, io.Discard) }
	clitest.Program{App: app, Man: []string{"--man"}, Run: func(words ...string) string {
		var out strings.Builder
		if code := run(t.Context(), append([]string{"sheep-nbd"}, words...), &out, &out); code != 0 {
			t.Errorf("%q: exit code %d: %s", words, code, &out)
		}
		return out.String()
	}}.Agree(t)
}

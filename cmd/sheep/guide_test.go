package main

import (
	"bufio"
	"context"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/internal/app/cli/clitest"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/tests/tier"
)

func TestHelpManualAndCompletionAgree(t *testing.T) {
	tier.Slow(t)
	s := &shell{out: bufio.NewWriter(io.Discard)}
	clitest.Program{App: func() *cli.App { return s.app("sheep") }, Man: []string{"man"}, Run: func(words ...string) string {
		var out strings.Builder
		if code := run(t.Context(), append([]string{"sheep"}, words...), nil, &out, &out); code != 0 {
			t.Errorf("%q: exit code %d: %s", words, code, &out)
		}
		return out.String()
	}}.Agree(t)
}

// FuzzCompletion: every request gets an answer, so none reaches the parser.
func FuzzCompletion(f *testing.F) {
	for _, line := range []string{"", "daemon --", "daemon -- x ", "vdi create -c 2 --copies 3 ", "--=", "vdi -rs", "daemon --log-level=d"} {
		f.Add(line)
	}
	s := &shell{out: bufio.NewWriter(io.Discard)}
	ended, cancel := context.WithCancel(f.Context())
	cancel() // so that no node is contacted
	f.Fuzz(func(t *testing.T, text string) {
		line := "sheep --complete " + text
		if !cmdline.Complete(ended, io.Discard, s.app("sheep"), strings.Split(line, " ")) {
			t.Errorf("%q would be run", line)
		}
	})
}

func TestHelpHasTopicsAndFirstSteps(t *testing.T) {
	app := (&shell{out: bufio.NewWriter(io.Discard)}).app("sheep")
	for _, path := range []string{"", "cluster", "vdi"} {
		var help strings.Builder
		run(t.Context(), strings.Fields("sheep "+path+" --help"), nil, &help, &help)
		parent := cmdline.Parse(app, strings.Fields(path)).Command
		for _, c := range parent.Below {
			if !c.Hidden && !slices.Contains(parent.Topics, c.Topic) && (path != "" || c.Topic != cmdline.OtherTopic) {
				t.Errorf("give sheep %s %s one of the topics %q", path, c.Name, parent.Topics)
			}
			if n := strings.Count(help.String(), "\n     "+strings.Join(c.Names(), ", ")+" "); n != 1 && !c.Hidden {
				t.Errorf("sheep %s --help lists %s %d times", path, c.Name, n)
			}
		}
		if strings.Contains(help.String(), "FIRST STEPS:\n   sheep dev") != (path == "") {
			t.Errorf("sheep %s --help:\n%s", path, &help)
		}
	}
}

package cmdline

import (
	"strings"
	"testing"

	"github.com/urfave/cli/v2"
)

func testApp() *cli.App {
	address := &cli.StringFlag{Name: "address", Aliases: []string{"a"}}
	raw := &cli.BoolFlag{Name: "raw", Aliases: []string{"r"}}
	verbose := &cli.BoolFlag{Name: "verbose", Aliases: []string{"v"}}
	leaf := func(name string, extra ...cli.Flag) *Command {
		return &Command{Command: cli.Command{Name: name, Flags: append([]cli.Flag{address, raw, verbose}, extra...)}}
	}
	return Build(&cli.App{}, &Command{Below: []*Command{
		{Command: cli.Command{Name: "vdi"}, Below: []*Command{
			leaf("snapshot", &cli.StringFlag{Name: "snapshot", Aliases: []string{"s"}}),
			leaf("create", &cli.IntFlag{Name: "copies", Aliases: []string{"c"}}),
			leaf("list"),
		}},
	}}, nil)
}

func TestReorder(t *testing.T) {
	for in, want := range map[string]string{
		"sheep":                                "sheep",
		"sheep vdi snapshot disk -s t1":        "sheep vdi snapshot -s t1 disk",
		"sheep vdi snapshot -s t1 disk":        "sheep vdi snapshot -s t1 disk",
		"sheep -a h vdi -r snapshot disk -st1": "sheep vdi snapshot -a h -r -s t1 disk",
		"sheep vdi create d 1G --copies 2":     "sheep vdi create --copies 2 d 1G",
		"sheep vdi create d 1G --copies=2 -rv": "sheep vdi create --copies=2 -r -v d 1G",
		"sheep vdi create d 1G -rvc2":          "sheep vdi create -r -v -c 2 d 1G",
		"sheep vdi create vdi list":            "sheep vdi create vdi list",
		"sheep vdi list list":                  "sheep vdi list list",
		"sheep vdi list -r -- -r":              "sheep vdi list -r -- -r",
		"sheep vdi create - 1G -x":             "sheep vdi create -x -- - 1G",
		"sheep vdi create d 1G -c":             "sheep vdi create -c d 1G",
		"sheep vdi create d --help":            "sheep vdi create --help",
		"sheep vdi create d 1G -h":             "sheep vdi create -h",
		"sheep vdi snapshot d -s -h":           "sheep vdi snapshot -s -h d",
		"sheep vdi list -- --help":             "sheep vdi list -- --help",
		"sheep vdi bogus -z q":                 "sheep vdi -z bogus q",
	} {
		got := strings.Join(Reorder(testApp(), strings.Fields(in)), " ")
		if got != want {
			t.Errorf("Reorder(%s)\n got %s\nwant %s", in, got, want)
		}
	}
}

// FuzzReorder: nothing panics, and without --help only dashes are added or removed.
func FuzzReorder(f *testing.F) {
	f.Add("vdi snapshot disk -s t1")
	f.Add("-a h vdi create -- -rvc2 --copies= x")
	f.Fuzz(func(t *testing.T, line string) {
		words := append([]string{"sheep"}, strings.Fields(line)...)
		got := Reorder(testApp(), words)
		letters := func(ws []string) int { return len(strings.ReplaceAll(strings.Join(ws, ""), "-", "")) }
		if letters(got) != letters(words) && !Parse(testApp(), words[1:]).help {
			t.Fatalf("%q became %q", words, got)
		}
	})
}

package clitest

import (
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
)

// Program is a program under test.
type Program struct {
	App func() *cli.App              // makes its definitions anew
	Run func(words ...string) string // runs it, and returns what it printed
	Man []string                     // the words that print its manual page
}

var (
	flagsInHelp = regexp.MustCompile(`(?m)^   (-.*?)  `)
	flagsInMan  = regexp.MustCompile(`(?m)^\.B\n(-.*)`)
	flagsListed = regexp.MustCompile(`(?m)^(-.*)\t`)
	flagName    = regexp.MustCompile(`(?:^|, )(-[-\w]+)`)
	plumbing    = regexp.MustCompile(`^\(umask 077; | [|<>].*`)
)

// Agree walks all commands. Help, manual page and completion must name the same flags. Help and
// manual page must explain every argument, and have the same examples, which the parser accepts.
func (p Program) Agree(t *testing.T) {
	app := p.App()
	page := strings.NewReplacer(`\-`, "-", `\(aq`, "'").Replace(p.Run(p.Man...))
	for path, c := range cmdline.Commands(app) {
		name, words := cmdline.Join(app.Name, path), strings.Fields(path)
		help, man := p.Run(append(words, "--help")...), page
		if path != "" {
			_, man, _ = strings.Cut(page, ".SS\n"+name+"\n")
			man, _, _ = strings.Cut(man, "\n.S")
		}
		for i, word := range words {
			if !strings.Contains(p.complete(words[:i], ""), "\n"+word+"\t") {
				t.Errorf("%s: completion does not offer %s", name, word)
			}
		}
		a, b, d := flagsOf(flagsInHelp, help), flagsOf(flagsInMan, man+"\n.B\n--help, -h"), flagsOf(flagsListed, p.complete(words, "-"))
		if !slices.Equal(a, b) || !slices.Equal(a, d) {
			t.Errorf("%s: the flags differ:\nhelp       %v\nmanual     %v\ncompletion %v", name, a, b, d)
		}
		checkDeclaration(t, name, c)
		_, examples, _ := strings.Cut(help, "EXAMPLES:\n")
		if examples == "" {
			t.Errorf("%s: give it an example", name)
		}
		for _, arg := range c.Args {
			m := regexp.MustCompile(`(?m)^   ` + arg.Name + `  +(\S.*)`).FindStringSubmatch(help)
			if m == nil || !strings.Contains(man, arg.Name+"\n"+m[1]) {
				t.Errorf("%s: explain the argument %q", name, arg.Name)
			}
		}
		for line := range strings.Lines(examples) {
			if line = strings.TrimSpace(line); !strings.Contains(man, line) || !p.accepts(path, line) {
				t.Errorf("%s: the example %q is wrong, or missing in the manual page", name, line)
			}
			if strings.Contains(line, " >") && strings.HasSuffix(line, ".token") {
				t.Errorf("%s: put the example %q into (umask 077; ...)", name, line)
			}
		}
	}
}

// takesPath matches the usage of a flag whose value is in the file system.
var takesPath = regexp.MustCompile("`(FILE|PATH|DIR|DEVICE|PROGRAM)")

// checkDeclaration refuses an argument, a path or a snapshot without a completion.
func checkDeclaration(t *testing.T, name string, c *cmdline.Command) {
	missing := func(s cmdline.Source) bool { return s.Paths == "" && s.Words == nil }
	for _, arg := range c.Args {
		if missing(arg.Complete) {
			t.Errorf("%s: give %s a completion, or cmdline.Nothing", name, arg.Name)
		}
	}
	unused := maps.Clone(c.Values)
	for _, f := range c.VisibleFlags() {
		long := f.Names()[0]
		delete(unused, long)
		needs := takesPath.MatchString(f.(cli.DocGenerationFlag).GetUsage()) || long == "snapshot" && c.Arg(0).Kind != cmdline.NewSnapshot
		if needs && missing(c.Value(f)) {
			t.Errorf("%s: give --%s TakesFile, or an entry in Values", name, long)
		}
	}
	for long := range unused {
		t.Errorf("%s: Values has %s, which is no flag", name, long)
	}
}

func (p Program) complete(words []string, begun string) string {
	return p.Run(slices.Concat([]string{"--complete"}, words, []string{begun})...)
}

func flagsOf(lines *regexp.Regexp, text string) (names []string) {
	for _, line := range lines.FindAllStringSubmatch(text, -1) {
		for _, m := range flagName.FindAllStringSubmatch(line[1], -1) {
			names = append(names, m[1])
		}
	}
	slices.Sort(names)
	return names
}

// shellWord matches one word of an example, which may have blanks between single quotes.
var shellWord = regexp.MustCompile(`(?:'[^']*'|\S)+`)

// accepts parses an example without running it.
func (p Program) accepts(path, example string) bool {
	app, line := p.App(), shellWord.FindAllString(plumbing.ReplaceAllString(example, ""), -1)
	l := cmdline.Parse(app, line[1:])
	app.Action = func(*cli.Context) error { return nil }
	l.Command.Action = app.Action
	return l.Path == path && (len(l.Args) == 0 && path == "" || l.Command.Takes(len(l.Args))) && app.Run(cmdline.Reorder(app, line)) == nil
}

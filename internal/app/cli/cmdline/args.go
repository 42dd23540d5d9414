package cmdline

import (
	"context"
	"flag"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/internal/units"
)

// ExecFlag names a program. It ends the flags: all words after its value are that program's.
const ExecFlag = "exec"

// Line is a command line, taken apart.
type Line struct {
	Command *Command          // the last command that it names; without one, the program
	Path    string            // of that command, without aliases: "vdi list"
	Args    []string          // the words that are neither commands nor flags
	Values  map[string]string // of the flags that have one, by their long names
	Pending cli.Flag          // the flag that ends the line and lacks its value
	Dashed  bool              // a "--" or ExecFlag has ended the flags
	JSON    bool              // it has --json

	flags []string
	help  bool
}

// Reorder sorts line (program name first) for app.
func Reorder(app *cli.App, line []string) []string {
	return append(line[:1:1], Parse(app, line[1:]).Words()...)
}

// Parse takes apart the words after the program's name. It refuses nothing.
func Parse(app *cli.App, words []string) *Line {
	l := &Line{Command: root(app), Values: map[string]string{}}
	commands, known := app.Commands, app.Flags
	for _, word := range words {
		switch {
		case l.Pending != nil:
			l.addFlag(nil, word)
		case l.Dashed:
			l.Args = append(l.Args, word)
		case word == "--":
			l.Dashed = true
		case l.Command.Arg(len(l.Args)).Kind == Size && len(word) > 1 && word[0] == '-' && unicode.IsDigit(rune(word[1])):
			l.Args = append(l.Args, word) // a relative size
		case len(word) > 1 && word[0] == '-':
			all := visible(known, commands)
			for _, part := range split(all, word) {
				l.addFlag(all, part)
			}
		default:
			if c := l.Command.Find(word); c != nil && commands != nil {
				l.Command, l.Path = c, Join(l.Path, c.Name)
				commands, known = c.Subcommands, append(slices.Clip(known), c.Flags...)
				continue
			}
			l.Args = append(l.Args, word)
			commands = nil // what follows an argument is no command
		}
		if _, ok := l.Values[ExecFlag]; ok {
			l.Dashed = true
		}
	}
	return l
}

// addFlag takes one flag, or the value of the pending one.
func (l *Line) addFlag(known []cli.Flag, word string) {
	l.flags = append(l.flags, word)
	if l.Pending != nil {
		l.Values[l.Pending.Names()[0]], l.Pending = word, nil
		return
	}
	name, value, assigned := strings.Cut(strings.TrimLeft(word, "-"), "=")
	switch f := lookup(known, name); {
	case !takesValue(f):
		if name == "json" {
			given, _ := strconv.ParseBool(value)
			l.JSON = given || !assigned
		}
		l.help = l.help || (f == nil || f == cli.HelpFlag) && !assigned && slices.Contains(cli.HelpFlag.Names(), name)
	case assigned:
		l.Values[f.Names()[0]] = value
	default:
		l.Pending = f
	}
}

// Context has the values of the line's flags, so that a completion can share an action's code.
func (l *Line) Context(ctx context.Context) *cli.Context {
	var set flag.FlagSet
	for name, value := range l.Values {
		set.String(name, value, "")
	}
	c := cli.NewContext(&cli.App{}, &set, nil)
	c.Context = ctx
	return c
}

// Words is the line in the order that urfave/cli wants.
func (l *Line) Words() []string {
	words := append(strings.Fields(l.Path), l.flags...)
	if l.help { // it would take an argument for a help topic
		return words
	}
	if slices.ContainsFunc(l.Args, func(s string) bool { return strings.HasPrefix(s, "-") }) {
		words = append(words, "--")
	}
	return append(words, l.Args...)
}

// JoinSizes makes one argument of a size that was typed as two words: 10 GiB.
func (l *Line) JoinSizes() {
	for i := 0; i+1 < len(l.Args); i++ {
		if l.Command.Arg(i).Kind == Size && units.IsUnit(l.Args[i+1]) {
			l.Args = slices.Replace(l.Args, i, i+2, l.Args[i]+" "+l.Args[i+1])
		}
	}
}

// visible is what a flag may be at this place: a flag of the commands so far, or one of any command
// below.
func visible(known []cli.Flag, commands []*cli.Command) []cli.Flag {
	all := slices.Clip(known)
	for _, c := range commands {
		all = append(all, visible(c.Flags, c.Subcommands)...)
	}
	return all
}

// split takes one word that begins with a dash apart: -xVALUE becomes -x VALUE, and -xy (both
// without value) -x -y. It leaves an unknown flag as it is, for the parser to refuse.
func split(known []cli.Flag, word string) (names []string) {
	name, _, _ := strings.Cut(strings.TrimLeft(word, "-"), "=")
	if lookup(known, name) != nil || strings.HasPrefix(word, "--") {
		return []string{word}
	}
	for rest := word[1:]; rest != ""; rest = rest[1:] {
		f := lookup(known, rest[:1])
		if f == nil {
			return []string{word}
		}
		names = append(names, "-"+rest[:1])
		if takesValue(f) {
			if rest[1:] != "" {
				return append(names, rest[1:])
			}
			return names
		}
	}
	return names
}

func lookup(known []cli.Flag, name string) cli.Flag {
	for _, f := range known {
		if slices.Contains(f.Names(), name) {
			return f
		}
	}
	return nil
}

func takesValue(f cli.Flag) bool {
	d, ok := f.(cli.DocGenerationFlag)
	return ok && d.TakesValue()
}

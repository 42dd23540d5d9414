package cmdline

import (
	"iter"
	"regexp"
	"strings"

	"github.com/urfave/cli/v2"
)

// root is the program as a command.
func root(app *cli.App) *cli.Command {
	return &cli.Command{Usage: app.Usage, ArgsUsage: app.ArgsUsage, Flags: app.Flags, Subcommands: app.Commands}
}

// Commands yields every visible command that does work, with its path, such as "vdi create". A
// program without commands is one itself, with the path "".
func Commands(app *cli.App) iter.Seq2[string, *cli.Command] {
	return func(yield func(string, *cli.Command) bool) { walk("", root(app), yield) }
}

func walk(path string, c *cli.Command, yield func(string, *cli.Command) bool) bool {
	if len(c.Subcommands) == 0 {
		return yield(path, c)
	}
	for _, below := range c.VisibleCommands() {
		if !walk(Join(path, below.Name), below, yield) {
			return false
		}
	}
	return true
}

// Join joins the parts of a command that are not empty.
func Join(parts ...string) string {
	return strings.Join(strings.Fields(strings.Join(parts, " ")), " ")
}

// Dashed is a flag's name as users type it.
func Dashed(name string) string {
	if len(name) == 1 {
		return "-" + name
	}
	return "--" + name
}

var capitals = regexp.MustCompile(`[A-Z][-A-Z]*`)

// Names has one name for each argument of a command: "NAME[:SNAP] [FILE]..." has NAME and FILE.
func Names(c *cli.Command) (names []string) {
	for word := range strings.FieldsSeq(c.ArgsUsage) {
		names = append(names, capitals.FindString(word))
	}
	return names
}

// Name is the name of argument i, or "" if the command takes fewer.
func Name(c *cli.Command, i int) string {
	switch names := Names(c); {
	case i < len(names):
		return names[i]
	case strings.Contains(c.ArgsUsage+" ", "... "): // one of the arguments may be repeated
		return names[len(names)-1]
	}
	return ""
}

// Nearest looks up a command's argument or flag in a table. The longest key wins: "vdi create NAME"
// before "vdi NAME" before "NAME".
func Nearest[T any](table map[string]T, path, name string) T {
	for words := strings.Fields(path); len(words) > 0; words = words[:len(words)-1] {
		if v, ok := table[Join(words...)+" "+name]; ok {
			return v
		}
	}
	return table[name]
}

package cmdline

import (
	"cmp"
	"iter"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
)

// Command declares a command, or a group of them. Its help, its part of the manual page and its
// completion all follow from this.
type Command struct {
	cli.Command // Build fills in Subcommands, and ArgsUsage unless it is given

	Topic    string // its heading in the help of its group, if that has Topics
	Args     []Arg
	OwnCount bool              // the action decides how many arguments it takes
	Values   map[string]Source // completions by a flag's long name; for files, set TakesFile
	Examples []string

	Below  []*Command
	Topics []string // the order of their headings; OtherTopic follows them
}

// Arg declares an argument.
type Arg struct {
	Name, Help         string
	Kind               Kind
	Optional, Repeated bool
	Complete           Source
}

// Kind says how an argument is read before the action gets it.
type Kind int

// The kinds of arguments.
const (
	Text        Kind = iota
	Size             // may have a sign, and its unit as a word of its own
	VDI              // a VDI that exists in the cluster
	Snapshot         // such a VDI, where NAME:TAG stands for NAME -s TAG
	NewSnapshot      // the same, but the tag does not exist yet
	OwnTag           // NAME[:TAG], which the action takes apart, and explains if it is missing
)

// NamesVDI reports whether the argument begins with the name of an existing VDI.
func (k Kind) NamesVDI() bool { return k >= VDI }

// Arg is the declaration of argument i. It is zero if the command takes fewer.
func (c *Command) Arg(i int) Arg {
	if i < len(c.Args) || slices.ContainsFunc(c.Args, func(a Arg) bool { return a.Repeated }) {
		return c.Args[min(i, len(c.Args)-1)]
	}
	return Arg{}
}

// Takes reports whether Args allows n arguments.
func (c *Command) Takes(n int) bool {
	required := slices.DeleteFunc(slices.Clone(c.Args), func(a Arg) bool { return a.Optional })
	return n >= len(required) && (n <= len(c.Args) || c.Arg(n-1).Name != "")
}

// Find returns the command that the words name below c, or nil.
func (c *Command) Find(words ...string) *Command {
	if len(words) == 0 {
		return c
	}
	for _, below := range c.Below {
		if below.HasName(words[0]) {
			return below.Find(words[1:]...)
		}
	}
	return nil
}

// rootKey has an App's declaration in its Metadata.
const rootKey = "declaration"

func root(app *cli.App) *Command { return app.Metadata[rootKey].(*Command) }

// Build completes app as the program that c declares. The other functions of this package need
// such an App. prepare, unless it is nil, gets each command once, and may wrap its action.
func Build(app *cli.App, c *Command, prepare func(*Command)) *cli.App {
	c.build(prepare)
	app.Name, app.HelpName, app.Usage, app.ArgsUsage = c.Name, c.Name, c.Usage, c.ArgsUsage
	app.Flags, app.Commands, app.Action, app.OnUsageError = c.Flags, c.Subcommands, c.Action, c.OnUsageError
	app.HideHelpCommand, app.Metadata = true, map[string]any{rootKey: c}
	app.ExitErrHandler = func(*cli.Context, error) {} // the caller of Run reports the error
	return app
}

func (c *Command) build(prepare func(*Command)) {
	usage := ""
	for _, a := range c.Args {
		if a.Optional {
			a.Name = "[" + a.Name + "]"
		}
		if a.Repeated {
			a.Name += "..."
		}
		usage = Join(usage, a.Name)
	}
	c.ArgsUsage, c.HideHelpCommand = cmp.Or(c.ArgsUsage, usage), true
	acceptDays(c.Flags)
	for _, below := range c.Below {
		below.build(prepare)
		c.Subcommands = append(c.Subcommands, &below.Command)
	}
	if prepare != nil {
		prepare(c)
	}
}

// Commands yields every visible command that does work, with its path, such as "vdi create". A
// program without commands is one itself, with the path "".
func Commands(app *cli.App) iter.Seq2[string, *Command] {
	return func(yield func(string, *Command) bool) { walk("", root(app), yield) }
}

func walk(path string, c *Command, yield func(string, *Command) bool) bool {
	if len(c.Below) == 0 {
		return yield(path, c)
	}
	for _, below := range c.Below {
		if !below.Hidden && !walk(Join(path, below.Name), below, yield) {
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

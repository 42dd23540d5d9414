package cmdline

import (
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/internal/version"
)

// Guide is what help and manual page say about the program as a whole.
type Guide struct {
	FirstSteps [][2]string // command lines with their purposes, for the program's own help
	Sections   []Section   // they end the manual page
}

// Section is a list of terms, each with its explanation.
type Section struct {
	Title string
	Terms [][2]string
}

// AddToHelp makes --help of every command show its arguments and examples.
func (g *Guide) AddToHelp(app *cli.App) {
	g.addTopics(app)
	for path, c := range Commands(app) {
		var b strings.Builder
		for i, a := range c.Args {
			if i == 0 {
				b.WriteString("\nARGUMENTS:\n")
			}
			fmt.Fprintf(&b, "   %s\t%s\n", a.Name, a.Help)
		}
		if len(c.Examples) > 0 {
			fmt.Fprintf(&b, "\nEXAMPLES:\n   %s\n", strings.Join(c.Examples, "\n   "))
		}
		text := fmt.Sprintf("{{%q}}", b.String())
		if path == "" {
			app.CustomAppHelpTemplate = cli.AppHelpTemplate + text
		} else {
			c.CustomHelpTemplate = cli.CommandHelpTemplate + text
		}
	}
}

// Page is the program's manual page, in roff.
func (g *Guide) Page(app *cli.App) string {
	var p page
	fmt.Fprintf(&p, ".TH %s 8 \"\" \"Sheepdog %s\"\n.nh\n.ad l\n", strings.ToUpper(app.Name), version.String())
	p.put(".SH NAME", app.Name+" - "+app.Usage)
	if len(app.Commands) > 0 {
		p.put(".SH SYNOPSIS\n.B", app.Name+" COMMAND [OPTION...] [ARGUMENT...]")
		p.put(".SH COMMANDS", "Options may stand before or after arguments. Every command takes --help.")
	}
	for path, c := range Commands(app) {
		if path == "" {
			p.put(".SH", "SYNOPSIS")
		} else {
			p.put(".SS", Join(app.Name, path))
		}
		p.command(app.Name, path, c)
	}
	for _, s := range g.Sections {
		p.put(".SH", s.Title)
		for _, t := range s.Terms {
			p.term(t[0], t[1])
		}
	}
	return p.String()
}

func (p *page) command(program, path string, c *Command) {
	p.put(".B", Join(program, path, "[OPTION...]", c.ArgsUsage))
	p.put(".PP", strings.ToUpper(c.Usage[:1])+c.Usage[1:]+".")
	if len(c.Aliases) > 0 {
		p.put(".br", "Also called "+strings.Join(c.Aliases, ", ")+".")
	}
	for line := range strings.Lines(c.Description) {
		if line = strings.TrimSpace(line); line != "" {
			p.put(".PP", line)
		}
	}
	for _, a := range c.Args {
		p.term(a.Name, a.Help)
	}
	for _, f := range c.VisibleFlags() {
		if f != cli.HelpFlag {
			names, usage, _ := strings.Cut(f.String(), "\t")
			p.term(names, strings.TrimSuffix(usage, " (default: false)"))
		}
	}
	p.put(".TP", "Examples:")
	for _, line := range c.Examples {
		p.put(".br", line)
	}
}

type page struct{ strings.Builder }

// roff keeps the characters that users paste into a shell from becoming typographic ones.
var roff = strings.NewReplacer(`\`, `\e`, "-", `\-`, "'", `\(aq`, "`", `\(ga`, "~", `\(ti`, "\n", " ")

// put writes a request, and one line of text below it.
func (p *page) put(request, text string) {
	p.WriteString(request + "\n")
	p.text(text)
}

func (p *page) text(text string) {
	if strings.HasPrefix(text, ".") {
		p.WriteString(`\&`)
	}
	p.WriteString(roff.Replace(text) + "\n")
}

func (p *page) term(term, text string) {
	p.put(".TP\n.B", term)
	p.text(text)
}

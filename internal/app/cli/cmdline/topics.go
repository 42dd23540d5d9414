package cmdline

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
)

// OtherTopic is the last heading in a list of commands, and the default.
const OtherTopic = "Other"

// commandList is where the library's templates list commands. Its own categories are sorted by
// name, which would put rare commands first.
const commandList = `{{template "visibleCommandCategoryTemplate" .}}`

// addTopics divides the lists of commands in --help, and adds the first steps.
func (g *Guide) addTopics(app *cli.App) {
	top := root(app)
	if len(top.Below) == 0 {
		return
	}
	steps := "\nFIRST STEPS:\n"
	for _, step := range g.FirstSteps {
		steps += fmt.Sprintf("   %s\t%s\n", step[0], step[1])
	}
	app.CustomAppHelpTemplate = top.byTopic(cli.AppHelpTemplate) + fmt.Sprintf("{{%q}}", steps)
	for _, group := range top.Below {
		if len(group.Topics) > 0 {
			group.CustomHelpTemplate = group.byTopic(cli.SubcommandHelpTemplate)
		}
	}
}

// byTopic replaces the list of commands in a template.
func (c *Command) byTopic(template string) string {
	width := 0
	for _, below := range c.VisibleCommands() {
		width = max(width, len(strings.Join(below.Names(), ", ")))
	}
	var parts []string
	for _, title := range append(slices.Clip(c.Topics), OtherTopic) {
		part := ""
		for _, below := range c.Below {
			if !below.Hidden && cmp.Or(below.Topic, OtherTopic) == title {
				part += fmt.Sprintf("\n     %-*s  %s", width, strings.Join(below.Names(), ", "), below.Usage)
			}
		}
		if part != "" {
			parts = append(parts, "\n   "+title+":"+part)
		}
	}
	return strings.Replace(template, commandList, fmt.Sprintf("{{%q}}", strings.Join(parts, "\n")), 1)
}

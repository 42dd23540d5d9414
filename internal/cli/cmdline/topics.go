package cmdline

import (
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
)

// Topic is a heading in a list of commands.
type Topic struct {
	Title    string
	Commands string // their names, separated by spaces
}

// otherTopic has the commands that no topic names.
const otherTopic = "Other"

// commandList is where the library's templates list commands. Its own categories are sorted by
// name, which would put rare commands first.
const commandList = `{{template "visibleCommandCategoryTemplate" .}}`

// addTopics divides the lists of commands in --help, and adds the first steps.
func (g *Guide) addTopics(app *cli.App) {
	for path, topics := range g.Topics {
		c := Parse(app, strings.Fields(path)).Command
		list := fmt.Sprintf("{{%q}}", listByTopic(c.VisibleCommands(), topics))
		if path != "" {
			c.CustomHelpTemplate = strings.Replace(cli.SubcommandHelpTemplate, commandList, list, 1)
			continue
		}
		steps := "\nFIRST STEPS:\n"
		for _, step := range g.FirstSteps {
			steps += fmt.Sprintf("   %s\t%s\n", step[0], step[1])
		}
		app.CustomAppHelpTemplate = strings.Replace(cli.AppHelpTemplate, commandList, list, 1) + fmt.Sprintf("{{%q}}", steps)
	}
}

func listByTopic(commands []*cli.Command, topics []Topic) string {
	width := 0
	for _, c := range commands {
		width = max(width, len(strings.Join(c.Names(), ", ")))
	}
	var parts []string
	add := func(title string, members []*cli.Command) {
		part := "\n   " + title + ":"
		for _, c := range members {
			part += fmt.Sprintf("\n     %-*s  %s", width, strings.Join(c.Names(), ", "), c.Usage)
		}
		parts = append(parts, part)
	}
	for _, topic := range topics {
		var members []*cli.Command
		for name := range strings.FieldsSeq(topic.Commands) {
			if c := find(commands, name); c != nil {
				members = append(members, c)
			}
		}
		add(topic.Title, members)
		commands = slices.DeleteFunc(commands, func(c *cli.Command) bool { return slices.Contains(members, c) })
	}
	if len(commands) > 0 {
		add(otherTopic, commands)
	}
	return strings.Join(parts, "\n")
}

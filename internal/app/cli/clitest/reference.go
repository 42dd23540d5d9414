// Package clitest writes the command reference, docs/reference/sheep.md and sheep-nbd.md, from the
// definitions that the programs' own help is made of. Only tests use it: they compare the pages
// with the programs.
package clitest

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
)

// Check fails if the page is not what the program says of itself. With UPDATE_DOCS=1 it writes the
// page.
func Check(t *testing.T, app *cli.App, page string) {
	t.Helper()
	want := Page(app)
	if os.Getenv("UPDATE_DOCS") != "" {
		if err := os.WriteFile(page, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if have, err := os.ReadFile(page); err != nil || string(have) != want {
		t.Errorf("%s is not what the programs' help says (%v): run `UPDATE_DOCS=1 go test ./cmd/... -run CommandReference`", page, err)
	}
}

// Page is the reference of a program in Markdown.
func Page(app *cli.App) string {
	var b strings.Builder
	fmt.Fprintf(&b, "# The command %s\n\n%s.\n\n", app.Name, sentence(app.Usage))
	b.WriteString("This page is made from the program's own help. `UPDATE_DOCS=1 go test ./cmd/... -run CommandReference` writes it.\n")
	if len(app.Commands) == 0 {
		fmt.Fprintf(&b, "\n    %s [OPTION...] %s\n", app.HelpName, app.ArgsUsage)
		writeFlags(&b, app.VisibleFlags())
		return b.String()
	}
	shared := sharedFlags(app)
	for _, c := range cmdline.Commands(app) {
		if asked := askFlags(&c.Command); asked != nil {
			b.WriteString("\n## Options for asking a node\n\nCommands marked with *asks a node* have these as well:\n")
			writeFlags(&b, asked)
			break
		}
	}
	b.WriteString("\n## Common options\n\nEach command below lists those of these options that it takes.\n")
	writeFlags(&b, shared)
	for path, c := range cmdline.Commands(app) {
		writeCommand(&b, app.Name+" "+path, &c.Command, shared)
	}
	return b.String()
}

// sharedMin is how many commands must have the very same option for it to be explained only once.
const sharedMin = 6

func sharedFlags(app *cli.App) (shared []cli.Flag) {
	count := map[string]int{}
	for _, c := range cmdline.Commands(app) {
		for _, f := range c.Flags {
			if count[f.String()]++; count[f.String()] == sharedMin && !askNames[f.Names()[0]] {
				shared = append(shared, f)
			}
		}
	}
	return shared
}

func writeCommand(b *strings.Builder, name string, c *cli.Command, shared []cli.Flag) {
	fmt.Fprintf(b, "\n## %s\n\n%s.", name, sentence(c.Usage))
	own := c.Flags
	if asked := askFlags(c); asked != nil {
		own = without(own, asked)
		b.WriteString(" *Asks a node.*")
	}
	options := ""
	if len(own) > 0 {
		options = " [OPTION...]"
	}
	fmt.Fprintf(b, "\n\n    %s\n", strings.TrimSpace(name+options+" "+c.ArgsUsage))
	if c.Description != "" {
		b.WriteString("\n" + list.ReplaceAllString(strings.TrimSpace(c.Description), "- `$1`: ") + "\n")
	}
	special := without(own, shared)
	writeFlags(b, special)
	var names []string
	for _, f := range without(own, special) {
		names = append(names, "`--"+f.Names()[0]+"`")
	}
	if names != nil {
		fmt.Fprintf(b, "\n[Common options](#common-options): %s\n", strings.Join(names, ", "))
	}
}

// list finds the lines of a description that explain a word each.
var list = regexp.MustCompile(`(?m)^([a-z-]+): `)

// sentence begins with a capital letter, unless that would change a command's name.
func sentence(s string) string { return strings.ToUpper(s[:1]) + s[1:] }

// askNames are the flags of every command that asks a node.
var askNames = map[string]bool{"address": true, "port": true, "raw": true, "json": true}

// askFlags are those flags of a command, nil if it has not all of them.
func askFlags(c *cli.Command) (found []cli.Flag) {
	for _, f := range c.Flags {
		if askNames[f.Names()[0]] {
			found = append(found, f)
		}
	}
	if len(found) < len(askNames) {
		return nil
	}
	return found
}

func without(flags, gone []cli.Flag) (rest []cli.Flag) {
	for _, f := range flags {
		if !slices.ContainsFunc(gone, func(g cli.Flag) bool { return g.String() == f.String() }) {
			rest = append(rest, f)
		}
	}
	return rest
}

// placeholder is the word in an option's usage that stands for its value.
var placeholder = regexp.MustCompile("`([^`]+)`")

// inUsage finds a default that the usage explains in words.
var inUsage = regexp.MustCompile(` \(default: ([^)]+)\)$`)

func writeFlags(b *strings.Builder, flags []cli.Flag) {
	if len(flags) == 0 {
		return
	}
	b.WriteString("\n| option | | default |\n| --- | --- | --- |\n")
	for _, f := range flags {
		doc, ok := f.(cli.DocGenerationFlag)
		if !ok || doc.GetUsage() == "show help" {
			continue
		}
		usage, value := doc.GetUsage(), ""
		if doc.TakesValue() {
			value = " VALUE"
			if m := placeholder.FindStringSubmatch(usage); m != nil {
				value = " " + m[1]
			}
		}
		var names []string
		for _, n := range f.Names() {
			if len(n) == 1 {
				names = append(names, "`-"+n+"`")
			} else {
				names = append(names, "`--"+n+value+"`")
			}
		}
		normal := strings.Trim(doc.GetDefaultText(), `"`)
		if !doc.TakesValue() || normal == "-1" { // a bool's, or one that stands for none
			normal = ""
		}
		if m := inUsage.FindStringSubmatch(usage); m != nil {
			usage, normal = strings.TrimSuffix(usage, m[0]), m[1]
		}
		if env := doc.GetEnvVars(); len(env) > 0 {
			normal = strings.TrimPrefix(normal+", or $"+strings.Join(env, ", $"), ", or ")
		}
		usage = placeholder.ReplaceAllString(usage, "$1")
		fmt.Fprintf(b, "| %s | %s | %s |\n", strings.Join(names, ", "), cell(usage), cell(normal))
	}
}

// cell escapes what a table would take for the end of a cell, or for a tag.
func cell(s string) string { return strings.NewReplacer("|", `\|`, "<", "&lt;").Replace(s) }

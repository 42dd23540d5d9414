package cmdline

import (
	"context"
	"embed"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/internal/plain"
)

// CompletionScripts has a script for each shell, under the shell's name.
//
//go:embed bash zsh fish
var CompletionScripts embed.FS

const (
	request = "--complete"
	// patience bounds how long a silent cluster holds up the shell.
	patience = 3 * time.Second
)

// Word is one completion.
type Word struct{ Text, About string }

// Source says what an argument, or a flag's value, may be.
type Source struct {
	Paths string // "files" or "dirs": the shell lists them
	// Words may return too many: those that do not continue the begun word are dropped.
	Words func(ctx context.Context, l *Line, begun string) []Word
}

// Sources that the shell completes by itself.
var (
	Files = Source{Paths: "files"}
	Dirs  = Source{Paths: "dirs"}
)

// OneOf offers fixed words.
func OneOf(texts ...string) Source {
	return Source{Words: func(context.Context, *Line, string) (words []Word) {
		for _, text := range texts {
			words = append(words, Word{Text: text})
		}
		return words
	}}
}

// Nothing is for free text, such as a new name. Tests take the zero Source for an oversight.
var Nothing = OneOf()

// Complete says whether line (program name first) asks for completions, and prints them if so.
func Complete(ctx context.Context, w io.Writer, app *cli.App, line []string) bool {
	if len(line) < 2 || line[1] != request {
		return false
	}
	typed, begun := line[2:], ""
	if n := len(typed) - 1; n >= 0 {
		typed, begun = typed[:n], typed[n]
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	kind, words := next(ctx, app, typed, begun)
	fmt.Fprintln(w, kind)
	for _, word := range words {
		plain.Fprintf(w, "%s\t%s\n", word.Text, Join(word.About))
	}
	return true
}

// next finds the words that continue begun.
func next(ctx context.Context, app *cli.App, typed []string, begun string) (kind string, words []Word) {
	l, prefix := Parse(app, typed), ""
	isFlag := strings.HasPrefix(begun, "-") && l.Pending == nil && !l.Dashed
	if name, value, ok := strings.Cut(begun, "="); ok && isFlag {
		l, prefix, begun = Parse(app, append(slices.Clip(typed), name)), name+"=", value
	}
	var source Source
	switch {
	case l.Pending != nil:
		source = l.Command.Value(l.Pending)
	case prefix != "": // that flag takes no value
	case isFlag:
		words = flags(l.Command)
		if l.Path == "" && app.Version != "" {
			words = append(words, Word{"--version", "print the version"})
		}
	case len(l.Command.Subcommands) > 0 && len(l.Args) == 0:
		for _, c := range l.Command.VisibleCommands() {
			words = append(words, Word{c.Name, c.Usage})
		}
	default:
		source = l.Command.Arg(len(l.Args)).Complete
	}
	if source.Paths != "" {
		return source.Paths, nil
	}
	if source.Words != nil {
		words = source.Words(ctx, l, begun)
	}
	words = slices.DeleteFunc(words, func(w Word) bool {
		return !strings.HasPrefix(w.Text, begun) || plain.Text(w.Text) != w.Text
	})
	for i := range words {
		words[i].Text = prefix + words[i].Text
	}
	slices.SortStableFunc(words, func(a, b Word) int { return strings.Compare(a.Text, b.Text) })
	return "words", slices.CompactFunc(words, func(a, b Word) bool { return a.Text == b.Text })
}

// Value says what the value of one of the command's flags may be.
func (c *Command) Value(f cli.Flag) Source {
	if text, ok := f.(*cli.StringFlag); ok && text.TakesFile {
		return Files
	}
	return c.Values[f.Names()[0]]
}

func flags(c *Command) (words []Word) {
	for _, f := range append(c.VisibleFlags(), cli.HelpFlag) {
		about := strings.ReplaceAll(f.(cli.DocGenerationFlag).GetUsage(), "`", "")
		for _, name := range f.Names() {
			words = append(words, Word{Dashed(name), about})
		}
	}
	return words
}

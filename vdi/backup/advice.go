package backup

import (
	"regexp"
	"slices"
	"strings"
)

var plainWord = regexp.MustCompile(`^[\w%+,./:=@-]+$`)

// Quote returns a word as a shell needs it.
func Quote(word string) string {
	if plainWord.MatchString(word) {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}

// Suggest formats a sheep command for a message, so that a shell runs it as printed.
func Suggest(command string, args []string, options ...string) string {
	words := slices.Concat(args, options)
	if slices.ContainsFunc(args, func(a string) bool { return strings.HasPrefix(a, "-") }) {
		words = slices.Concat(options, []string{"--"}, args)
	}
	for _, w := range words {
		command += " " + Quote(w)
	}
	return "`sheep " + command + "`"
}

// Access says how a command reaches a cluster other than the default one.
type Access struct {
	Address string // for -a
	Env     string // assignments that stand before the command, such as its token; may be ""
}

// suggestion matches the beginning of a command that names no token, and whether it names a node.
var suggestion = regexp.MustCompile("`sheep ((?:vdi|cluster|node) [a-z-]+)( -a )?")

// Direct makes the commands that an error suggests go to this cluster. Without it they would run
// against the default cluster, which may have a VDI of the same name.
func (a Access) Direct(err error) error {
	if err == nil || a.Address == "" {
		return err
	}
	return &directed{err, suggestion.ReplaceAllStringFunc(err.Error(), func(found string) string {
		parts := suggestion.FindStringSubmatch(found)
		if parts[2] != "" {
			return found
		}
		return "`" + strings.TrimSpace(a.Env+" sheep ") + " " + parts[1] + " -a " + Quote(a.Address)
	})}
}

type directed struct {
	cause error
	text  string
}

func (e *directed) Error() string { return e.text }
func (e *directed) Unwrap() error { return e.cause }

package cmdline

import (
	"regexp"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
	"github.com/xrash/smetrics"
)

// similarMin is the Jaro-Winkler similarity above which a word counts as a slip of the finger.
const similarMin = 0.8

// synonyms are words of other tools, and ours for the same thing.
var synonyms = map[string]string{"status": "info", "show": "info", "remove": "rm", "delete": "rm", "destroy": "rm",
	"mv": "rename", "new": "create", "volume": "vdi", "image": "vdi"}

// SuggestCommand returns "; did you mean ...?" for a word that is no command of a group, or "".
func SuggestCommand(group *Command, word string) string {
	word = strings.ToLower(word)
	var names, meant []string
	for _, c := range group.VisibleCommands() {
		names = append(names, c.Name)
		if c.HasName(word) || c.HasName(synonyms[word]) {
			return question(c.Name)
		}
		if below := c.Command(word); below != nil && !below.Hidden { // the group was left out
			meant = append(meant, c.Name+" "+below.Name)
		}
	}
	if len(meant) > 0 {
		return question(strings.Join(meant, "' or '"))
	}
	return question(closest(names, word))
}

// SuggestFlag does the same for the parser's error about an unknown flag.
func SuggestFlag(c *cli.Command, err error) string {
	word, unknown := UnknownFlag(err)
	var names []string
	for _, f := range c.VisibleFlags() {
		names = append(names, f.Names()[0])
	}
	if name := closest(names, word); unknown && name != "" {
		return question(Dashed(name))
	}
	return ""
}

// UnknownFlag returns the name of the flag that the parser did not know, if that is its error.
func UnknownFlag(err error) (name string, ok bool) {
	return strings.CutPrefix(err.Error(), "flag provided but not defined: -")
}

var digits = regexp.MustCompile(`\d+`)

// SuggestName returns "; did you mean ...?" if one of the names is a typing slip away from word.
func SuggestName(names []string, word string) string {
	near := func(name string) bool {
		if digits.ReplaceAllString(name, "") == digits.ReplaceAllString(word, "") {
			return false // web1 is another disk than web2, and may be somebody else's
		}
		return swapped(name, word) || strings.EqualFold(name, word) || len(word) > 2 && smetrics.WagnerFischer(name, word, 1, 1, 1) == 1
	}
	if i := slices.IndexFunc(names, near); i >= 0 && !slices.ContainsFunc(names[i+1:], near) {
		return question(names[i])
	}
	return ""
}

func question(meant string) string {
	if meant == "" {
		return ""
	}
	return "; did you mean '" + meant + "'?"
}

func closest(names []string, word string) (best string) {
	most := similarMin
	for _, name := range names {
		if swapped(name, word) { // Jaro-Winkler misses this in words of three letters
			return name
		}
		if s := smetrics.JaroWinkler(name, word, 0.7, 4); s > most {
			best, most = name, s
		}
	}
	return best
}

// swapped says whether word is name with two neighbouring letters exchanged.
func swapped(name, word string) bool {
	for i := 1; i < len(name); i++ {
		if word == name[:i-1]+name[i:i+1]+name[i-1:i]+name[i+1:] {
			return true
		}
	}
	return false
}

package s3

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"gopkg.in/ini.v1"

	"github.com/sheepdog-go/sheepdog/cluster/textfile"
)

// settings are the keys of a section, in lower case and with _ for -. A nested key has the form
// "s3.addressing_style".
type settings map[string]string

// readSections reads the file that a variable names, or else the one in ~/.aws if it exists.
func readSections(getenv func(string) string, variable, base string, required bool) (map[string]settings, error) {
	named := getenv(variable)
	file := cmp.Or(named, "~/.aws/"+base)
	if rest, ok := strings.CutPrefix(file, "~/"); ok && getenv("HOME") != "" {
		file = filepath.Join(getenv("HOME"), rest)
	} else if named == "" {
		return nil, nil
	}
	text, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) && (named == "" || !required) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the AWS %s file: %w", base, err)
	}
	sections, err := parseSections(text)
	if err != nil {
		return nil, fmt.Errorf("%s is not a valid AWS %s file", file, base) // the parser's error may quote a secret
	}
	return sections, nil
}

var (
	// beforeComment matches a line, and in its group what stays. A password may begin with # or ;.
	beforeComment = regexp.MustCompile(`(?im)^([ \t]*aws.secret.access.key[ \t]*[=:][ \t]*\S.*?|.*?)(?:[ \t]+[#;].*)?$`)
	// nested matches an indented line, and in its groups the key and the value.
	nested = regexp.MustCompile(`^([^=:\s]*)\s*[=:]?(.*)`)
)

// parseSections returns the settings before the first section under the name "".
func parseSections(text []byte) (map[string]settings, error) {
	// The library finds no comment after a tab, in a nested value, or in place of a value.
	plain := beforeComment.ReplaceAllString(textfile.Decode(text), "$1")
	f, err := ini.LoadSources(ini.LoadOptions{IgnoreInlineComment: true, IgnoreContinuation: true, AllowNestedValues: true}, []byte(plain))
	if err != nil {
		return nil, err
	}
	sections := map[string]settings{}
	for _, section := range f.Sections() {
		title := strings.Join(strings.Fields(strings.ReplaceAll(section.Name(), `"`, "")), " ")
		if title == ini.DefaultSection {
			title = ""
		}
		if sections[title] == nil {
			sections[title] = settings{}
		}
		set := func(key, value string) { sections[title][strings.ReplaceAll(strings.ToLower(key), "-", "_")] = value }
		for _, key := range section.Keys() {
			set(key.Name(), key.Value())
			for _, line := range key.NestedValues() {
				m := nested.FindStringSubmatch(line)
				set(key.Name()+"."+m[1], strings.Trim(m[2], " \t\"'"))
			}
		}
	}
	return sections, nil
}

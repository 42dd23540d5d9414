package repo

import (
	"bytes"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/tests/tier"
)

// TestDocsLinks: what the pages link to exists, down to the heading.
func TestDocsLinks(t *testing.T) {
	tier.Slow(t)
	code := regexp.MustCompile("`[^`\n]*`")
	link := regexp.MustCompile(`\]\(([^)\s]+)\)`)
	links := 0
	for page, text := range files(t, ".md") {
		for _, m := range link.FindAllStringSubmatch(code.ReplaceAllString(prose(text), ""), -1) {
			if strings.Contains(m[1], "://") {
				continue
			}
			links++
			path, anchor, _ := strings.Cut(m[1], "#")
			target := page
			if path != "" {
				target = filepath.Join(filepath.Dir(page), path)
			}
			b, err := os.ReadFile(target)
			if info, e := os.Stat(target); e == nil && info.IsDir() {
				err = nil
			}
			switch {
			case err != nil:
				t.Errorf("%s links to %s, which is not there", page, m[1])
			case anchor != "" && !slices.Contains(anchors(string(b)), anchor):
				t.Errorf("%s links to %s, which has no such heading", page, m[1])
			}
		}
	}
	if links < 20 {
		t.Errorf("only %d links found: the test looks in the wrong place", links)
	}
}

// TestTimersSkipNoNight: a local time of day may not exist when summer time begins.
func TestTimersSkipNoNight(t *testing.T) {
	for _, ending := range []string{".md", ".timer"} {
		for name, text := range files(t, ending) {
			for _, line := range regexp.MustCompile(`OnCalendar=.*\d:\d.*`).FindAllString(text, -1) {
				if !strings.Contains(line, " UTC") {
					t.Errorf("%s: %s needs UTC", name, line)
				}
			}
		}
	}
}

// files are those of the module that have an ending, with their text.
func files(t *testing.T, ending string) map[string]string {
	found := map[string]string{}
	err := filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && path != "." && (strings.HasPrefix(d.Name(), ".") || d.Name() == "testdata"):
			return filepath.SkipDir
		case d.IsDir() || !strings.HasSuffix(path, ending):
			return nil
		}
		b, err := os.ReadFile(path)
		found[path] = string(b)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}

// prose is a page without its indented blocks.
func prose(page string) string { return regexp.MustCompile(`(?m)^    .*$`).ReplaceAllString(page, "") }

// anchors are the names by which a page's headings are linked to, and those that it gives itself.
func anchors(page string) (names []string) {
	for _, m := range regexp.MustCompile(`(?m)^#+ (.+)$`).FindAllStringSubmatch(prose(page), -1) {
		name := regexp.MustCompile(`[^\p{L}\p{N}\- _]`).ReplaceAllString(strings.ToLower(m[1]), "")
		names = append(names, strings.ReplaceAll(name, " ", "-"))
	}
	for _, m := range regexp.MustCompile(`<a id="([^"]+)">`).FindAllStringSubmatch(page, -1) {
		names = append(names, m[1])
	}
	return names
}

// TestCitedRulesAreDefined: each rule and invariant that the code or a page names by its number
// stands in docs/design.
func TestCitedRulesAreDefined(t *testing.T) {
	defined := map[string]bool{}
	for _, page := range []string{"docs/design/replication.md", "docs/design/load.md", "docs/design/doubt.md", "docs/design/store.md"} {
		b, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		for _, a := range anchors(string(b)) {
			defined[a] = true
		}
	}
	cited := regexp.MustCompile(`\b(?:(R)|([Rr]ule|[Ii]nvariant)s? )(\d{1,2})\b`)
	count := 0
	for _, ending := range []string{".go", ".md"} {
		for path, text := range files(t, ending) {
			for _, m := range cited.FindAllStringSubmatch(text, -1) {
				count++
				name := "r" + m[3]
				if m[2] != "" {
					name = strings.ToLower(m[2]) + "-" + m[3]
				}
				if !defined[name] {
					t.Errorf("%s names %s, which docs/design does not have", path, m[0])
				}
			}
		}
	}
	if count < 300 {
		t.Errorf("only %d rules are cited: the test looks in the wrong place", count)
	}
}

// reference is what docs/reference/sheep.md and sheep-nbd.md say of the programs: each command's
// options. The tests of the programs compare these pages with them.
type reference map[string][]string

func readReference(t *testing.T) reference {
	ref := reference{}
	var asking []string
	common := map[string][]string{} // all names of a common option, by its first
	option := regexp.MustCompile("`(-[-\\w]+)")
	for _, page := range []string{"docs/reference/sheep.md", "docs/reference/sheep-nbd.md"} {
		b, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		command := "sheep-nbd"
		for line := range strings.Lines(string(b)) {
			switch {
			case strings.HasPrefix(line, "## "):
				command = strings.TrimSpace(line[3:])
				ref[command] = nil
			case strings.HasPrefix(line, "| `-"):
				names, _, _ := strings.Cut(line[2:], " | ")
				all := option.FindAllStringSubmatch(names, -1)
				for _, m := range all {
					ref[command] = append(ref[command], m[1])
					if command == "Common options" {
						common[all[0][1]] = append(common[all[0][1]], m[1])
					}
				}
			case strings.HasPrefix(line, "[Common options]"):
				for _, m := range option.FindAllStringSubmatch(line, -1) {
					ref[command] = append(ref[command], common[m[1]]...)
				}
			case strings.Contains(line, "*Asks a node.*"):
				ref[command] = append(ref[command], asking...)
			}
			if command == "Options for asking a node" {
				asking = ref[command]
			}
		}
	}
	return ref
}

// TestDocsCommands: the commands in the pages exist, with the options that they are given there.
func TestDocsCommands(t *testing.T) {
	ref := readReference(t)
	inText := regexp.MustCompile("`[^`\n]+`|(?m)^    .*$")
	call := regexp.MustCompile(`(?:^|[\s/\x60'"])(sheep(?:-nbd)?) ([-a-z][^|;&\x60]*)`)
	calls := 0
	for page, text := range files(t, ".md") {
		for _, code := range inText.FindAllString(text, -1) {
			for _, m := range call.FindAllStringSubmatch(code, -1) {
				calls++
				if wrong := ref.wrong(m[1], strings.Fields(m[2])); wrong != "" {
					t.Errorf("%s: %q: %s", page, strings.TrimSpace(m[0]), wrong)
				}
			}
		}
	}
	if calls < 50 {
		t.Errorf("only %d commands found: the test looks in the wrong place", calls)
	}
}

// wrong says what the reference has against a command; "" if it has nothing.
func (ref reference) wrong(command string, words []string) string {
	for command != "sheep-nbd" && ref[command] == nil && len(words) > 0 && words[0][0] != '-' {
		if _, known := ref[command]; known {
			break
		}
		command += " " + words[0]
		words = words[1:]
		if !ref.begins(command) {
			return "there is no command " + command
		}
	}
	for _, w := range words {
		option, _, _ := strings.Cut(w, "=")
		if regexp.MustCompile(`^--?[a-zA-Z][-a-z]*$`).MatchString(option) && option != "--help" && !slices.Contains(ref[command], option) {
			return command + " has no option " + option
		}
		if option == "--exec" { // the rest is another program's
			break
		}
	}
	return ""
}

// begins says that a command, or the group that it is, exists.
func (ref reference) begins(command string) bool {
	for known := range ref {
		if known == command || strings.HasPrefix(known, command+" ") {
			return true
		}
	}
	return false
}

// TestOptionsAreDocumented: every option of the programs stands in their reference.
func TestOptionsAreDocumented(t *testing.T) {
	have := map[string]bool{}
	for _, options := range readReference(t) {
		for _, o := range options {
			have[o] = true
		}
	}
	old, err := os.ReadFile("docs/reference/scripts.md") // has what dog alone takes
	if err != nil {
		t.Fatal(err)
	}
	found := 0
	for path, text := range files(t, ".go") {
		if !strings.HasPrefix(path, "cmd/") && !strings.HasPrefix(path, "internal/app/cli/") || strings.HasSuffix(path, "_test.go") {
			continue
		}
		f, err := parser.ParseFile(token.NewFileSet(), path, text, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range optionNames(f) {
			found++
			if path == "cmd/sheep/original.go" && bytes.Contains(old, []byte("`--"+name+"`")) {
				continue
			}
			if !have["--"+name] && !have["--nbd-"+name] {
				t.Errorf("%s: no page names --%s: run `UPDATE_DOCS=1 go test ./cmd/... -run CommandReference`", path, name)
			}
		}
	}
	if found < 50 {
		t.Errorf("only %d options found: the test looks in the wrong place", found)
	}
}

// optionNames are the names that a file gives options: &cli.StringFlag{Name: "copies"}, or Name:
// prefix + "tls".
func optionNames(f *ast.File) (names []string) {
	ast.Inspect(f, func(n ast.Node) bool {
		lit, ok := n.(*ast.CompositeLit)
		if !ok {
			return true
		}
		kind, ok := lit.Type.(*ast.SelectorExpr)
		if !ok || !strings.HasSuffix(kind.Sel.Name, "Flag") {
			return true
		}
		for _, e := range lit.Elts {
			field, ok := e.(*ast.KeyValueExpr)
			if !ok || field.Key.(*ast.Ident).Name != "Name" {
				continue
			}
			value := field.Value
			if sum, ok := value.(*ast.BinaryExpr); ok {
				value = sum.Y
			}
			if s, ok := value.(*ast.BasicLit); ok {
				name, _ := strconv.Unquote(s.Value)
				names = append(names, name)
			}
		}
		return true
	})
	return names
}

// TestReferenceHasTeeth: the reference refuses what the programs do not have.
func TestReferenceHasTeeth(t *testing.T) {
	ref := readReference(t)
	for _, bad := range []string{"sheep vdi remove x", "sheep clusters info", "sheep vdi create x 1G --size 2", "sheep cluster info -f", "sheep-nbd --name x"} {
		if words := strings.Fields(bad); ref.wrong(words[0], words[1:]) == "" {
			t.Errorf("%s is taken for a command", bad)
		}
	}
	for _, good := range []string{"sheep vdi create x 1G --copies 2", "sheep cluster info --json -a HOST", "sheep cluster recover", "sheep-nbd -c /dev/nbd0 x"} {
		if words := strings.Fields(good); ref.wrong(words[0], words[1:]) != "" {
			t.Errorf("%s: %s", good, ref.wrong(words[0], words[1:]))
		}
	}
}

package repo

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// riskyAdvice matches a force, a removal, a rescue, and the emptying of a directory. Advice quotes
// its command, so usage errors and the examples of the help do not match.
var riskyAdvice = regexp.MustCompile("`(sheep )?(cluster recover force|node rm|node (disk remove|md unplug)|cluster rescue)" +
	`|\b([Ee]mpty|[Ww]ipe|[Ee]rase) (it|them|(its|the|their|this|that|these) (\w+ )?(director|drive))` +
	`|\b(an|in|other,|another,|with new,) empty director`)

// mayAdvise lists the files and directories that may word such advice, and why.
var mayAdvise = map[string]string{
	"cluster/health/": "the model",
	"cluster/state/":  "its refusals are results of raft commands, which are frozen",
	"cluster/rescue/": "the rescue names its own continuation, and package health imports it",

	"cluster/node/rescue.go":      "the rescue names its own continuation",
	"cluster/node/rescueadmin.go": "the rescue names its own continuation",
	"cmd/sheep/rescue.go":         "the rescue names its own continuation",
	"cluster/replica/takeover.go": "it logs that a force has happened",
}

// Advice that can destroy data comes from the model, which has tried it (H4).
func TestRiskyAdviceIsWordedInTheModel(t *testing.T) {
	used := map[string]bool{}
	err := filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && (path == "tests" || path == ".git"):
			return fs.SkipDir
		case !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go"):
			return nil
		}
		files := token.NewFileSet()
		file, err := parser.ParseFile(files, path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		eachText(file, func(at token.Pos, text string) {
			found := riskyAdvice.FindString(text)
			if found == "" {
				return
			}
			for prefix := range mayAdvise {
				if strings.HasPrefix(path, prefix) {
					used[prefix] = true
					return
				}
			}
			t.Errorf("%s advises %q: use health.SeeStatus, or word it in cluster/health/advice.go", files.Position(at), found)
		})
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	for prefix := range mayAdvise {
		if !used[prefix] {
			t.Errorf("%s needs no exception any more", prefix)
		}
	}
}

// eachText calls f for each string of a file but help texts. It joins the parts of a concatenation.
func eachText(file *ast.File, f func(token.Pos, string)) {
	ast.Inspect(file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.KeyValueExpr:
			return usageOf(n.Key) != "Usage" && usageOf(n.Key) != "Description"
		case *ast.BasicLit, *ast.BinaryExpr:
			f(n.Pos(), literalsOf(n))
			return false
		}
		return true
	})
}

func literalsOf(n ast.Node) (text string) {
	ast.Inspect(n, func(n ast.Node) bool {
		if lit, ok := n.(*ast.BasicLit); ok && lit.Kind == token.STRING {
			part, _ := strconv.Unquote(lit.Value)
			text += part
		}
		return true
	})
	return text
}

func TestRiskyAdviceIsRecognized(t *testing.T) {
	for text, risky := range map[string]bool{
		"if it is lost, `sheep node rm 3`":          true,
		"run `cluster recover force`":               true,
		"then empty its first directory":            true,
		"start it on another, empty directory":      true,
		"sheep cluster rescue: --undo needs a node": false,
		"this directory is empty now":               false,
	} {
		if riskyAdvice.MatchString(text) != risky {
			t.Errorf("%q: want %v", text, risky)
		}
	}
}

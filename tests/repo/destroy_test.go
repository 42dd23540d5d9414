package repo

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/tests/tier"
)

// destroying matches the expressions that delete or overwrite stored data, or order that. A call is
// written as it stands, without arguments; a command as TYPE{}.
var destroying = regexp.MustCompile(`^(` + strings.Join([]string{
	// copies, objects and shards on a node's drives
	`.*\.(DropGroup|DropFormer|DeleteObject|DeleteObjectAt|DeleteGroup|SetSyncing|Rewind|Disown)\(\)`, `g\.drop\(\)`, `.*\.Shards\(\)\.(Delete|Replace)\(\)`,
	// raft's log
	`.*\.DiscardLog\(\)`, `consensus\.Replace\(\)`,
	// entries that free blocks
	`objstore\.Kind(Free|Delete|Merge|MergeDown)`,
	// raft commands
	`state\.(DeleteVDI|PurgeTrash|AgeTrash|Rollback|GroupRollback|ExpireMinutely|YieldHistory|RestoreVDI|GiveUpFill|Force|RemovePool|MirrorThin|MirrorKeep|MirrorRemember|MirrorRepair|MirrorSeed|MirrorUpdate|MirrorYield)\{\}`,
}, "|") + `)$`)

// destroyingBackups does the same within vdi/backup, where files and objects are the data.
var destroyingBackups = regexp.MustCompile(`^.*\.(Remove|RemoveAll|Delete)\(\)$|^http\.MethodDelete$`)

// TestEveryDestructionHasAGround: tests/DESTRUCTION.md lists each function that destroys data, with
// one of the grounds of docs/design/destruction.md.
func TestEveryDestructionHasAGround(t *testing.T) {
	tier.Slow(t)
	table, err := os.ReadFile("tests/DESTRUCTION.md")
	if err != nil {
		t.Fatal(err)
	}
	found := destroyingFunctions(t)
	if len(found) == 0 {
		t.Fatal("no destroying call was found")
	}
	ground := regexp.MustCompile(`^(unflushed|successor|ordered|none)(, (successor|ordered))*$`)
	for _, row := range regexp.MustCompile("(?m)^\\| `([^`]+)` \\| (.*) \\| (.*) \\|$").FindAllStringSubmatch(string(table), -1) {
		if found[row[1]] == "" {
			t.Errorf("%s is listed twice, or destroys nothing any more", row[1])
		}
		if !ground.MatchString(row[2]) || row[3] == "" {
			t.Errorf("%s needs a ground and a reason, and has %q and %q", row[1], row[2], row[3])
		}
		delete(found, row[1])
	}
	for _, name := range slices.Sorted(maps.Keys(found)) {
		t.Errorf("`%s` uses %s: give its ground in tests/DESTRUCTION.md", name, found[name])
	}
}

// destroyingFunctions returns one destroying expression for each function that has some. Package
// objstore and the fakes for tests only do what they are told, and are left out.
func destroyingFunctions(t *testing.T) map[string]string {
	found := map[string]string{}
	err := filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && (path == "objstore" || path == "tests" || path == ".git" || strings.HasSuffix(path, "test")):
			return fs.SkipDir
		case !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go"):
			return nil
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for _, decl := range file.Decls {
			ast.Inspect(decl, func(n ast.Node) bool {
				text := usageOf(n)
				backups := strings.HasPrefix(path, "vdi/backup/") && !strings.HasPrefix(text, "slices.")
				if destroying.MatchString(text) || backups && destroyingBackups.MatchString(text) {
					found[filepath.Dir(path)+" "+declName(decl)] = text
				}
				return true
			})
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}

func usageOf(n ast.Node) string {
	switch n := n.(type) {
	case *ast.Ident:
		return n.Name
	case *ast.SelectorExpr:
		return usageOf(n.X) + "." + n.Sel.Name
	case *ast.CallExpr:
		return usageOf(n.Fun) + "()"
	case *ast.CompositeLit:
		return usageOf(n.Type) + "{}"
	case *ast.StarExpr:
		return usageOf(n.X)
	}
	return ""
}

func declName(decl ast.Decl) string {
	switch d := decl.(type) {
	case *ast.FuncDecl:
		if d.Recv != nil {
			return usageOf(d.Recv.List[0].Type) + "." + d.Name.Name
		}
		return d.Name.Name
	case *ast.GenDecl:
		if v, ok := d.Specs[0].(*ast.ValueSpec); ok {
			return v.Names[0].Name
		}
	}
	return ""
}

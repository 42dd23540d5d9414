package repo

import (
	"encoding/json"
	"errors"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/tests/tier"
)

// unset are hooks that no program sets, and why that is right.
var unset = map[string]string{
	"cluster/node.Config.Finder": "a simulation's gossip; without it the node uses package gossip",
}

// TestHooksAreSet: each func field of a Config or an Options, and of the structs of ours in it, is
// set by some code that is no test. A hook that only tests set works only in tests.
func TestHooksAreSet(t *testing.T) {
	tier.Slow(t)
	m := loadModule(t)
	hooks := m.hooks()
	if len(hooks) < 10 {
		t.Errorf("only %d hooks found: the test looks in the wrong place", len(hooks))
	}
	set := m.assigned()
	for field, name := range hooks {
		switch _, may := unset[name]; {
		case !set[field] && !may:
			t.Errorf("no program sets %s", name)
		case set[field] && may:
			t.Errorf("%s is set by a program: it does not belong in unset", name)
		}
	}
	for name := range unset {
		if !slices.Contains(names(hooks), name) {
			t.Errorf("there is no hook %s", name)
		}
	}
}

func names(hooks map[*types.Var]string) (list []string) {
	for _, name := range hooks {
		list = append(list, name)
	}
	return list
}

// moduleCode is all code of the module that is no test, with its types.
type moduleCode struct {
	info     types.Info
	packages []*types.Package
	files    []*ast.File
}

func (m *moduleCode) Import(path string) (*types.Package, error) {
	for _, p := range m.packages {
		if p.Path() == path {
			return p, nil
		}
	}
	return nil, errors.New("not of this module")
}

func loadModule(t *testing.T) *moduleCode {
	cmd := exec.Command("go", "list", "-export", "-deps", "-json=ImportPath,Dir,Export,GoFiles", "./...")
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	type listed struct {
		ImportPath, Dir, Export string
		GoFiles                 []string
	}
	exports := map[string]string{}
	var ours []listed // each after what it imports
	for d := json.NewDecoder(strings.NewReader(string(out))); ; {
		var p listed
		if err := d.Decode(&p); err == io.EOF {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		exports[p.ImportPath] = p.Export
		if strings.HasPrefix(p.ImportPath, module) && !strings.HasPrefix(p.ImportPath, module+"tests/") {
			ours = append(ours, p)
		}
	}
	m := &moduleCode{info: types.Info{Uses: map[*ast.Ident]types.Object{}}}
	fset := token.NewFileSet()
	others := importer.ForCompiler(fset, "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })
	for _, p := range ours {
		var files []*ast.File
		for _, name := range p.GoFiles {
			f, err := parser.ParseFile(fset, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			files = append(files, f)
		}
		conf := types.Config{Importer: either{m, others}}
		pkg, err := conf.Check(p.ImportPath, fset, files, &m.info)
		if err != nil {
			t.Fatal(err)
		}
		m.packages, m.files = append(m.packages, pkg), append(m.files, files...)
	}
	return m
}

// either imports from the first of two that has the package.
type either [2]types.Importer

func (e either) Import(path string) (*types.Package, error) {
	if p, err := e[0].Import(path); err == nil {
		return p, nil
	}
	return e[1].Import(path)
}

// hooks are the func fields of configurations, by their names.
func (m *moduleCode) hooks() map[*types.Var]string {
	found := map[*types.Var]string{}
	var walk func(t types.Type, name string)
	walk = func(t types.Type, name string) {
		s, ok := t.Underlying().(*types.Struct)
		if !ok {
			return
		}
		for f := range s.Fields() {
			switch _, fn := f.Type().Underlying().(*types.Signature); {
			case found[f] != "":
			case fn:
				found[f] = name + "." + f.Name()
			case strings.HasPrefix(f.Type().String(), module):
				walk(f.Type(), strings.TrimPrefix(f.Type().String(), module))
			}
		}
	}
	for _, p := range m.packages {
		for _, name := range p.Scope().Names() {
			if _, isType := p.Scope().Lookup(name).(*types.TypeName); isType && (strings.HasSuffix(name, "Config") || strings.HasSuffix(name, "Options")) {
				walk(p.Scope().Lookup(name).Type(), strings.TrimPrefix(p.Path(), module)+"."+name)
			}
		}
	}
	return found
}

// assigned are the fields that some literal or assignment sets.
func (m *moduleCode) assigned() map[*types.Var]bool {
	set := map[*types.Var]bool{}
	note := func(e ast.Expr) {
		if s, ok := e.(*ast.SelectorExpr); ok {
			e = s.Sel
		}
		if id, ok := e.(*ast.Ident); ok {
			if v, ok := m.info.Uses[id].(*types.Var); ok && v.IsField() {
				set[v] = true
			}
		}
	}
	for _, f := range m.files {
		ast.Inspect(f, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.KeyValueExpr:
				note(n.Key)
			case *ast.AssignStmt:
				for _, e := range n.Lhs {
					note(e)
				}
			}
			return true
		})
	}
	return set
}

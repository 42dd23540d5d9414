package main

import (
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

const prefix = "github.com/sheepdog-go/sheepdog/"

// module is the compiled module in the working directory.
type module struct {
	files    *token.FileSet
	importer types.Importer
	examples []string
}

func load() *module {
	m := &module{files: token.NewFileSet()}
	for _, pattern := range []string{"*/example_test.go", "*/*/example_test.go"} {
		found, _ := filepath.Glob(pattern)
		m.examples = append(m.examples, found...)
	}
	args := []string{"list", "-export", "-deps", "-f", "{{.ImportPath}} {{.Export}}", "./tests/example"}
	for _, file := range m.examples {
		args = append(args, "./"+filepath.Dir(file))
	}
	list := exec.Command("go", args...)
	list.Stderr = os.Stderr
	out, err := list.Output()
	if err != nil {
		log.Fatal(err)
	}
	exports := map[string]string{}
	for line := range strings.Lines(string(out)) {
		path, file, _ := strings.Cut(strings.TrimSpace(line), " ")
		exports[path] = file
	}
	m.importer = importer.ForCompiler(m.files, "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })
	return m
}

func isProduct(p *types.Package) bool {
	path, ours := strings.CutPrefix(p.Path(), prefix)
	return ours && !strings.HasPrefix(path, "tests/")
}

// check returns what the names in a file of examples refer to.
func (m *module) check(file string) *types.Info {
	parsed, err := parser.ParseFile(m.files, file, nil, 0)
	if err != nil {
		log.Fatal(err)
	}
	info := &types.Info{Uses: map[*ast.Ident]types.Object{}, Selections: map[*ast.SelectorExpr]*types.Selection{}}
	if _, err := (&types.Config{Importer: m.importer}).Check("example", m.files, []*ast.File{parsed}, info); err != nil {
		log.Fatal(err)
	}
	return info
}

// lookup finds NAME or TYPE.MEMBER in a package. It returns nil if there is none.
func (m *module) lookup(path, name string) types.Object {
	pkg, err := m.importer.Import(prefix + path)
	if err != nil {
		return nil
	}
	name, member, isMember := strings.Cut(name, ".")
	o := pkg.Scope().Lookup(name)
	if o != nil && isMember {
		o, _, _ = types.LookupFieldOrMethod(o.Type(), true, pkg, member)
	}
	return o
}

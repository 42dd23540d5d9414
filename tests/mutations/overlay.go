package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"strings"
)

// selector is the environment variable that switches one mutation of an overlay on.
const selector = "MUTATION"

// An overlay holds any number of mutations at once, so that each test binary is built only once.
// A patched function keeps its body, and gets a mutated copy in front of it:
//
//	func f(a int) error {
//		if activeMutation == "R1" { return func(a int) error { MUTATED BODY }(a) }
//		ORIGINAL BODY
//	}
type overlay struct {
	root     string
	fset     *token.FileSet
	packages map[string][]*sourceFile // by directory, relative to root
}

type sourceFile struct {
	path    string
	text    string
	syntax  *ast.File
	mutants map[*ast.FuncDecl][]mutant
}

// A mutant is the body that one mutation gives to one function.
type mutant struct{ name, body string }

// newOverlay applies the mutations to the module at root, which is an absolute path. The error
// lists every hunk that does not apply.
func newOverlay(root string, mutations []*mutation) (*overlay, error) {
	o := &overlay{root: root, fset: token.NewFileSet(), packages: map[string][]*sourceFile{}}
	var errs []error
	for _, m := range mutations {
		for _, h := range m.hunks {
			if err := o.add(m.name, h); err != nil {
				errs = append(errs, fmt.Errorf("%s.patch: %w", m.name, err))
			}
		}
	}
	return o, errors.Join(errs...)
}

func (o *overlay) add(name string, h hunk) error {
	file, fn, err := o.find(h.pkg, h.function)
	if err != nil {
		return err
	}
	mutants := file.mutants[fn]
	if len(mutants) == 0 || mutants[len(mutants)-1].name != name {
		mutants = append(mutants, mutant{name, o.source(file, fn.Body.Lbrace+1, fn.Body.Rbrace)})
	}
	last := &mutants[len(mutants)-1]
	if last.body, err = h.apply(last.body); err != nil {
		return err
	}
	file.mutants[fn] = mutants
	return nil
}

// find returns the declaration of "function" or "Type.method".
func (o *overlay) find(pkg, function string) (*sourceFile, *ast.FuncDecl, error) {
	if err := o.load(pkg); err != nil {
		return nil, nil, err
	}
	for _, file := range o.packages[pkg] {
		for _, decl := range file.syntax.Decls {
			fn, ok := decl.(*ast.FuncDecl)
			if !ok || fn.Body == nil {
				continue
			}
			name := fn.Name.Name
			if fn.Recv != nil {
				receiver := fn.Recv.List[0].Type
				typeName, _, _ := strings.Cut(o.source(file, receiver.Pos(), receiver.End()), "[")
				name = strings.TrimPrefix(typeName, "*") + "." + name
			}
			if name == function {
				return file, fn, nil
			}
		}
	}
	return nil, nil, fmt.Errorf("%s has no function %s", pkg, function)
}

func (o *overlay) load(pkg string) error {
	if o.packages[pkg] != nil {
		return nil
	}
	p, err := build.ImportDir(filepath.Join(o.root, pkg), 0)
	if err != nil {
		return err
	}
	for _, name := range p.GoFiles {
		path := filepath.Join(p.Dir, name)
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		syntax, err := parser.ParseFile(o.fset, path, text, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		o.packages[pkg] = append(o.packages[pkg], &sourceFile{path, string(text), syntax, map[*ast.FuncDecl][]mutant{}})
	}
	return nil
}

func (o *overlay) source(file *sourceFile, from, to token.Pos) string {
	return file.text[o.fset.Position(from).Offset:o.fset.Position(to).Offset]
}

// render returns a file with its mutants. Line directives keep the positions of the original
// code, and put the mutation's name into compiler errors and stack traces.
func (o *overlay) render(file *sourceFile) string {
	var b strings.Builder
	done := 0
	for _, decl := range file.syntax.Decls {
		fn, _ := decl.(*ast.FuncDecl)
		for _, m := range file.mutants[fn] {
			at := o.fset.Position(fn.Body.Lbrace + 1)
			b.WriteString(file.text[done:at.Offset])
			done = at.Offset
			name := filepath.Base(file.path)
			body := fmt.Sprintf("/*line %s+%s:%d*/%s", name, m.name, at.Line, m.body)
			fmt.Fprintf(&b, "if activeMutation == %q { %s }; /*line %s:%d*/", m.name, o.call(file, fn, body), name, at.Line)
		}
	}
	return b.String() + file.text[done:]
}

// call returns a statement that runs body in place of fn's own. The parameters are passed again so
// that they share a scope with the body, as they do in fn.
func (o *overlay) call(file *sourceFile, fn *ast.FuncDecl, body string) string {
	var params, args []string
	for _, field := range fn.Type.Params.List {
		for _, id := range field.Names {
			if id.Name == "_" {
				continue
			}
			params = append(params, id.Name+" "+o.source(file, field.Type.Pos(), field.Type.End()))
			args = append(args, id.Name)
			if _, variadic := field.Type.(*ast.Ellipsis); variadic {
				args[len(args)-1] += "..."
			}
		}
	}
	results := o.source(file, fn.Type.Params.End(), fn.Body.Lbrace)
	call := fmt.Sprintf("func(%s)%s{%s\n}(%s)", strings.Join(params, ", "), results, body, strings.Join(args, ", "))
	if fn.Type.Results == nil {
		return call + "; return"
	}
	return "return " + call
}

// write stores the overlay in dir, and returns the file to pass to the go command's -overlay flag.
func (o *overlay) write(dir string) (string, error) {
	replace := map[string]string{}
	var errs []error
	put := func(path, text string) {
		replace[path] = filepath.Join(dir, fmt.Sprintf("%d-%s", len(replace), filepath.Base(path)))
		errs = append(errs, os.WriteFile(replace[path], []byte(text), 0o644))
	}
	for pkg, files := range o.packages {
		put(filepath.Join(o.root, pkg, "active_mutation.go"),
			fmt.Sprintf("package %s\nimport \"os\"\nvar activeMutation = os.Getenv(%q)\n", files[0].syntax.Name, selector))
		for _, file := range files {
			if len(file.mutants) > 0 {
				put(file.path, o.render(file))
			}
		}
	}
	path := filepath.Join(dir, "overlay.json")
	text, err := json.Marshal(map[string]any{"Replace": replace})
	return path, errors.Join(append(errs, err, os.WriteFile(path, text, 0o644))...)
}

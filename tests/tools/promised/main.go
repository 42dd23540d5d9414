// Promised lists the Go names that the module in the working directory promises to other programs.
// Each line has a package, a name and its type.
//
//	promised        lists them
//	promised FILE   prints the lines of such a list that do not hold in this module
//
// Promised are the names that the examples use, those of shownElsewhere, and the types that these
// reach, with their exported fields.
package main

import (
	"fmt"
	"go/types"
	"log"
	"maps"
	"os"
	"slices"
	"strings"
)

// shownElsewhere are the names that the manual shows outside the examples. "T.*" is every method.
var shownElsewhere = []string{"cluster/manage Client.*", "vdi/image Mover.*"}

func main() {
	log.SetFlags(0)
	m := load()
	if len(os.Args) == 1 {
		fmt.Println(strings.Join(m.promised(), "\n"))
		return
	}
	list, err := os.ReadFile(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	for line := range strings.Lines(string(list)) {
		words := strings.SplitN(strings.TrimSpace(line), " ", 3)
		if o := m.lookup(words[0], words[1]); o == nil || describe(o) != words[2] {
			fmt.Print(line)
		}
	}
}

// names has the object of each promised "PACKAGE NAME".
type names map[string]types.Object

func (m *module) promised() (lines []string) {
	found := names{}
	for _, file := range m.examples {
		found.addUsed(m.check(file))
	}
	for _, shown := range shownElsewhere {
		path, name, _ := strings.Cut(strings.TrimSuffix(shown, ".*"), " ")
		t := m.lookup(path, name)
		found.add(key(t), t)
		for method := range types.NewMethodSet(types.NewPointer(t.Type())).Methods() {
			found.add(key(t)+"."+method.Obj().Name(), method.Obj())
		}
	}
	for _, name := range slices.Sorted(maps.Keys(found)) {
		lines = append(lines, name+" "+describe(found[name]))
	}
	return lines
}

// addUsed adds what an example uses.
func (n names) addUsed(info *types.Info) {
	for _, o := range info.Uses {
		if o.Pkg() != nil && o.Parent() == o.Pkg().Scope() {
			n.add(key(o), o)
		}
	}
	for _, s := range info.Selections {
		receiver := s.Recv()
		if p, ok := receiver.(*types.Pointer); ok {
			receiver = p.Elem()
		}
		if t, ok := receiver.(declared); ok && t.Obj().Pkg() != nil {
			n.add(key(t.Obj())+"."+s.Obj().Name(), s.Obj())
		}
	}
}

// declared is a defined type or an alias.
type declared interface{ Obj() *types.TypeName }

func key(o types.Object) string { return strings.TrimPrefix(o.Pkg().Path(), prefix) + " " + o.Name() }

// add adds an exported object of the product, and what it reaches.
func (n names) add(name string, o types.Object) {
	if !o.Exported() || !isProduct(o.Pkg()) || n[name] != nil {
		return
	}
	n[name] = o
	if _, isType := o.(*types.TypeName); !isType {
		n.reach(o.Type())
		return
	}
	s, isStruct := o.Type().Underlying().(*types.Struct)
	if !isStruct {
		n.reach(o.Type().Underlying())
		return
	}
	for field := range s.Fields() {
		n.add(name+"."+field.Name(), field)
	}
}

// reach adds the declared types that a type is made of.
func (n names) reach(t types.Type) {
	switch t := t.(type) {
	case declared:
		if t.Obj().Pkg() != nil {
			n.add(key(t.Obj()), t.Obj())
		}
	case *types.Map:
		n.reach(t.Key())
		n.reach(t.Elem())
	case interface{ Elem() types.Type }:
		n.reach(t.Elem())
	case *types.Signature:
		n.reach(t.Params())
		n.reach(t.Results())
	case *types.Tuple:
		for v := range t.Variables() {
			n.reach(v.Type())
		}
	case *types.Interface:
		for method := range t.Methods() {
			n.reach(method.Type())
		}
	}
}

// describe returns what must not change about an object. A struct may gain fields, and an interface
// gains no methods.
func describe(o types.Object) string {
	if _, isType := o.(*types.TypeName); !isType {
		return spell(o.Type())
	}
	switch t := o.Type().Underlying().(type) {
	case *types.Struct:
		return "struct"
	case *types.Interface:
		var methods []string
		for method := range t.Methods() {
			methods = append(methods, method.Name()+" "+spell(method.Type()))
		}
		return "interface{" + strings.Join(methods, "; ") + "}"
	default:
		return spell(t)
	}
}

// spell leaves out packages, between which a type may move, and the names of parameters.
func spell(t types.Type) string {
	s, isFunc := t.(*types.Signature)
	if !isFunc {
		return types.TypeString(t, func(*types.Package) string { return "" })
	}
	list := func(tuple *types.Tuple) string {
		var all []string
		for v := range tuple.Variables() {
			all = append(all, spell(v.Type()))
		}
		return strings.Join(all, ", ")
	}
	dots := ""
	if s.Variadic() {
		dots = "..."
	}
	return fmt.Sprintf("func(%s%s) (%s)", list(s.Params()), dots, list(s.Results()))
}

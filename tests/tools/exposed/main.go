// Exposed prints the types of this module's other packages that the exported declarations of the
// given packages use, each as "PACKAGE NAME". scripts/check-api calls it in the module's root.
//
//	exposed PACKAGE...
package main

import (
	"fmt"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"log"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
)

const module = "github.com/sheepdog-go/sheepdog/"

var qualified = regexp.MustCompile(regexp.QuoteMeta(module) + `([\w/]+)\.([A-Z]\w*)`)

func main() {
	stable, found := os.Args[1:], map[string]bool{}
	from := importer.ForCompiler(token.NewFileSet(), "gc", exportData)
	for _, path := range stable {
		pkg, err := from.Import(module + path)
		if err != nil {
			log.Fatal(err)
		}
		for _, name := range pkg.Scope().Names() {
			for _, t := range visibleTypes(pkg.Scope().Lookup(name)) {
				for _, m := range qualified.FindAllStringSubmatch(t.String(), -1) {
					if !slices.Contains(stable, m[1]) {
						found[m[1]+" "+m[2]] = true
					}
				}
			}
		}
	}
	fmt.Println(strings.Join(slices.Sorted(maps.Keys(found)), "\n"))
}

func exportData(path string) (io.ReadCloser, error) {
	list := exec.Command("go", "list", "-export", "-f", "{{.Export}}", path)
	list.Stderr = os.Stderr
	file, err := list.Output()
	if err != nil {
		return nil, err
	}
	return os.Open(strings.TrimSpace(string(file)))
}

// visibleTypes are the types that a user of a declaration meets: its own, and those of its exported
// methods and fields.
func visibleTypes(o types.Object) []types.Type {
	if !o.Exported() {
		return nil
	}
	t := types.Unalias(o.Type())
	list := []types.Type{t}
	if _, isType := o.(*types.TypeName); !isType {
		return list
	}
	for m := range types.NewMethodSet(types.NewPointer(t)).Methods() {
		list = append(list, visibleTypes(m.Obj())...)
	}
	s, isStruct := t.Underlying().(*types.Struct)
	if !isStruct {
		return append(list, t.Underlying())
	}
	for f := range s.Fields() {
		list = append(list, visibleTypes(f)...)
	}
	return list
}

package repo

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path"
	"slices"
	"strings"
	"testing"
)

// behindTenure are the types of cluster/replica that know the primary only by its Tenure.
var behindTenure = []string{"check", "healer", "settler", "offer", "rival"}

func TestRepairsStayBehindTenure(t *testing.T) {
	positions, methods := token.NewFileSet(), map[string]int{}
	for name, text := range files(t, ".go") {
		if path.Dir(name) != "cluster/replica" || strings.HasSuffix(name, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(positions, name, text, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for _, decl := range file.Decls {
			f, ok := decl.(*ast.FuncDecl)
			if !ok || f.Recv == nil {
				continue
			}
			receiver := strings.TrimPrefix(types.ExprString(f.Recv.List[0].Type), "*")
			methods[receiver]++
			if !slices.Contains(behindTenure, receiver) {
				continue
			}
			for n := range ast.Preorder(f) {
				if id, ok := n.(*ast.Ident); ok && (id.Name == "l" || id.Name == "leading") {
					t.Errorf("%v: %s reaches past its Tenure; extend worker.go instead", positions.Position(id.Pos()), receiver)
				}
			}
		}
	}
	for _, receiver := range behindTenure {
		if methods[receiver] == 0 {
			t.Errorf("cluster/replica has no type %s with methods", receiver)
		}
	}
}

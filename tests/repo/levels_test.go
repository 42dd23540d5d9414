package repo

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// keepOldLevels are the places that know the rules of all levels, since they read what was stored.
var keepOldLevels = []string{"cluster/state", "cluster/nodedir", "objstore"}

// TestNoGateForALevelThatIsNotServed: programs serve only from state.OldestLevel on, so a gate for
// that level or an older one hides a second behaviour that never runs.
func TestNoGateForALevelThatIsNotServed(t *testing.T) {
	err := filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		if within(path, "tests") || slices.ContainsFunc(keepOldLevels, func(dir string) bool { return within(path, dir) }) {
			return nil
		}
		positions := token.NewFileSet()
		file, err := parser.ParseFile(positions, path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for _, gate := range oldGatesIn(file) {
			t.Errorf("%s asks for a level that every served cluster has: delete the gate, or use Map.Served", positions.Position(gate))
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// oldGatesIn finds the calls of AtLevel, and the comparisons of a level, with a number from 1 to
// state.OldestLevel.
func oldGatesIn(file *ast.File) (gates []token.Pos) {
	isOldLevel := oldLevelIn(file)
	ast.Inspect(file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.CallExpr:
			if lastName(n.Fun) == "AtLevel" && (isOldLevel(n.Args[0]) || lastName(n.Args[0]) == "OldestLevel") {
				gates = append(gates, n.Pos())
			}
		case *ast.BinaryExpr:
			compares := n.Op.Precedence() == token.EQL.Precedence()
			if compares && strings.EqualFold(lastName(n.X), "level") && isOldLevel(n.Y) {
				gates = append(gates, n.Pos())
			}
		}
		return true
	})
	return gates
}

// lastName is Level for Level, m.Level and m.Level().
func lastName(x ast.Expr) string {
	switch x := x.(type) {
	case *ast.Ident:
		return x.Name
	case *ast.SelectorExpr:
		return x.Sel.Name
	case *ast.CallExpr:
		return lastName(x.Fun)
	}
	return ""
}

// oldLevelIn returns a test for such a number, which also knows the constants of the file.
func oldLevelIn(file *ast.File) func(ast.Expr) bool {
	names := map[string]bool{}
	isOld := func(x ast.Expr) bool {
		if number, ok := x.(*ast.BasicLit); ok {
			level, _ := strconv.Atoi(number.Value)
			return level >= 1 && level <= state.OldestLevel
		}
		return names[lastName(x)]
	}
	ast.Inspect(file, func(n ast.Node) bool {
		if spec, ok := n.(*ast.ValueSpec); ok && slices.ContainsFunc(spec.Values, isOld) {
			names[spec.Names[0].Name] = true
		}
		return true
	})
	return isOld
}

func TestOldGatesAreFound(t *testing.T) {
	for source, want := range map[string]int{
		`var x = m.AtLevel(3)`:                      1,
		`var x = m.AtLevel(state.OldestLevel)`:      1,
		`const trash = 3; var x = m.AtLevel(trash)`: 1,
		`var x = peer.Level < 4`:                    1,
		`var x = m.Level() >= 11`:                   1,
		`var x = m.AtLevel(200)`:                    0,
		`var x = peer.Level < state.OldestLevel`:    0,
		`var x = level == 0`:                        0,
	} {
		file, err := parser.ParseFile(token.NewFileSet(), "", "package p\n"+source, 0)
		if err != nil {
			t.Fatal(err)
		}
		if got := len(oldGatesIn(file)); got != want {
			t.Errorf("%s: %d gates, want %d", source, got, want)
		}
	}
}

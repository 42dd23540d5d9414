package repo

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// clockReaders are the functions of package time whose result depends on the current time.
var clockReaders = []string{"Now", "Since", "Until", "After", "AfterFunc", "Tick", "NewTicker", "NewTimer"}

// kernelClocks are names by which a program reads a clock behind the back of package time.
var kernelClocks = []string{"SYS_CLOCK_GETTIME", "ClockGettime", "Gettimeofday", "nanotime"}

// realClocks lists the files that may do so, with the reason.
var realClocks = map[string]string{
	"cluster/lease/clock.go": "leases need CLOCK_BOOTTIME; simulations replace it with node.Config.Clock",
}

// TestVirtualTimeIsTheOnlyTime: a simulation begins in the year 2000. A time that a package reads
// once for the whole process lies decades ahead of that, and all that is measured from it is
// negative.
func TestVirtualTimeIsTheOnlyTime(t *testing.T) {
	err := filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		if realClocks[path] != "" || within(path, "tests/replay") || within(path, "tests/tools") {
			return nil
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for _, name := range realTimeIn(file) {
			t.Errorf("%s reads the real clock with %s: call package time in a constructor, and keep the result in its struct", path, name)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// realTimeIn lists where a file reads the kernel's clocks, or reads the time once per process.
func realTimeIn(file *ast.File) (names []string) {
	ast.Inspect(file, func(n ast.Node) bool {
		if id, ok := n.(*ast.Ident); ok && slices.Contains(kernelClocks, id.Name) {
			names = append(names, id.Name)
		}
		return true
	})
	var once func(ast.Node) bool
	once = func(n ast.Node) bool {
		call, ok := n.(*ast.CallExpr)
		if !ok {
			_, runsLater := n.(*ast.FuncLit)
			return !runsLater
		}
		pkg, name := selector(call.Fun)
		if pkg == "time" && slices.Contains(clockReaders, name) {
			names = append(names, "time."+name)
		}
		runs := call.Fun
		if pkg == "sync" && strings.HasPrefix(name, "Once") && len(call.Args) == 1 {
			runs = call.Args[0]
			if pkg, name := selector(runs); pkg == "time" && name == "Now" {
				names = append(names, "time.Now")
			}
		}
		if f, ok := runs.(*ast.FuncLit); ok {
			ast.Inspect(f.Body, once)
		}
		return true
	}
	for _, decl := range file.Decls {
		if f, ok := decl.(*ast.FuncDecl); !ok || f.Name.Name == "init" && f.Recv == nil {
			ast.Inspect(decl, once)
		}
	}
	return names
}

// selector splits an expression such as time.Now.
func selector(x ast.Expr) (pkg, name string) {
	if s, ok := x.(*ast.SelectorExpr); ok {
		if id, ok := s.X.(*ast.Ident); ok {
			return id.Name, s.Sel.Name
		}
	}
	return "", ""
}

func TestRealTimeIsFound(t *testing.T) {
	for source, want := range map[string]int{
		`var start = time.Now()`:                                             1,
		`var x = clock{at: time.Now().Unix()}`:                               1,
		`var start = sync.OnceValue(time.Now)`:                               1,
		`var start = sync.OnceValue(func() time.Time { return time.Now() })`: 1,
		`var start = func() time.Time { return time.Now() }()`:               1,
		`func init() { tick = time.NewTicker(1) }`:                           1,
		`func f() { unix.ClockGettime(1, &ts) }`:                             1,
		`func f() { start = time.Now() }`:                                    0,
		`var now = func() time.Time { return time.Now() }`:                   0,
		`var now, epoch = time.Now, time.Unix(0, 0)`:                         0,
	} {
		file, err := parser.ParseFile(token.NewFileSet(), "", "package p\n"+source, 0)
		if err != nil {
			t.Fatal(err)
		}
		if got := realTimeIn(file); len(got) != want {
			t.Errorf("%s: found %q, want %d", source, got, want)
		}
	}
}

// Plain refuses two forms that are hard to read, in the Go code that is new since a commit:
//
//   - an if that begins with an assignment which its condition does not use
//   - outside tests, a condition with three or more && and ||, which should have a name
//
// A line is new if no Go file of the commit has it, so code may move. Run it in the module's root:
//
//	plain COMMIT
package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"log"
	"os"
	"os/exec"
	"slices"
	"strings"
)

const operatorsMax = 2

func main() {
	log.SetFlags(0)
	if len(os.Args) != 2 {
		log.Fatal("usage: plain COMMIT")
	}
	old := map[string]bool{}
	for _, line := range git("grep", "-hE", `\b(if|for|case)\b`, os.Args[1], "--", "*.go") {
		old[essence(line)] = true
	}
	status := 0
	for _, name := range git("ls-files", "-co", "--exclude-standard", "*.go", ":!*/testdata/*") {
		text, err := os.ReadFile(name)
		if os.IsNotExist(err) {
			continue
		} else if err != nil {
			log.Fatal(err)
		}
		found, err := faults(name, string(text), old)
		if err != nil {
			log.Fatal(err)
		}
		for _, fault := range found {
			fmt.Println(fault)
			status = 1
		}
	}
	os.Exit(status)
}

func git(args ...string) []string {
	cmd := exec.Command("git", args...)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		log.Fatalf("git %s: %v", args[0], err)
	}
	return strings.Split(strings.TrimSpace(string(out)), "\n")
}

// essence is what stays of a line when it is indented, or when one of its names is unexported.
func essence(line string) string { return strings.ToLower(strings.TrimSpace(line)) }

// faults lists those of a file, except in the old lines.
func faults(name, text string, old map[string]bool) (found []string, err error) {
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, name, text, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	lines := strings.Split(text, "\n")
	refuse := func(n ast.Node, advice string) {
		line := files.Position(n.Pos()).Line
		if !old[essence(lines[line-1])] {
			found = append(found, fmt.Sprintf("%s:%d: %s", name, line, advice))
		}
	}
	for n := range ast.Preorder(file) {
		if s, ok := n.(*ast.IfStmt); ok && ignoresAssignment(s) {
			refuse(n, "the condition does not use this assignment: give that a line of its own")
		}
		if !strings.HasSuffix(name, "_test.go") && slices.ContainsFunc(conditionsOf(n), isLong) {
			refuse(n, "this condition is long: give it or its parts a name")
		}
	}
	return found, nil
}

func ignoresAssignment(s *ast.IfStmt) bool {
	assignment, ok := s.Init.(*ast.AssignStmt)
	if !ok {
		return false
	}
	for n := range ast.Preorder(s.Cond) {
		used, ok := n.(ast.Expr)
		isUsed := func(assigned ast.Expr) bool { return types.ExprString(assigned) == types.ExprString(used) }
		if ok && slices.ContainsFunc(assignment.Lhs, isUsed) {
			return false
		}
	}
	return true
}

func conditionsOf(n ast.Node) []ast.Expr {
	switch n := n.(type) {
	case *ast.IfStmt:
		return []ast.Expr{n.Cond}
	case *ast.ForStmt:
		return []ast.Expr{n.Cond}
	case *ast.CaseClause:
		return n.List
	}
	return nil
}

func isLong(condition ast.Expr) bool { return operators(condition) > operatorsMax }

func operators(x ast.Expr) int {
	switch x := x.(type) {
	case *ast.ParenExpr:
		return operators(x.X)
	case *ast.UnaryExpr:
		return operators(x.X)
	case *ast.BinaryExpr:
		if x.Op == token.LAND || x.Op == token.LOR {
			return 1 + operators(x.X) + operators(x.Y)
		}
	}
	return 0
}

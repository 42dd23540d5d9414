package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/tests/tier"
)

func load(t *testing.T) (root string, all []*mutation) {
	t.Helper()
	root, err := filepath.Abs("../..")
	if err == nil {
		all, err = choose(root, nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	return root, all
}

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestPatchesApply(t *testing.T) {
	if _, err := newOverlay(load(t)); err != nil {
		t.Fatal(err)
	}
}

func TestPatchesCompile(t *testing.T) {
	tier.Long(t)
	root, all := load(t)
	o, err := newOverlay(root, all)
	if err != nil {
		t.Fatal(err)
	}
	path, err := o.write(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("go", "build", "-overlay", path)
	cmd.Dir = root
	for pkg := range o.packages {
		cmd.Args = append(cmd.Args, "./"+pkg)
	}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("the patched code does not compile: %v\n%s", err, out)
	}
}

func TestNamedTestsExist(t *testing.T) {
	root, all := load(t)
	for _, m := range all {
		for _, named := range m.tests {
			name, _, _ := strings.Cut(named.name, "/")
			files, _ := filepath.Glob(filepath.Join(root, named.pkg, "*_test.go"))
			if !slices.ContainsFunc(files, func(file string) bool { return strings.Contains(read(t, file), "\nfunc "+name+"(") }) {
				t.Errorf("%s.patch: %s has no %s", m.name, named.pkg, name)
			}
		}
	}
}

func TestEveryRuleHasAPatch(t *testing.T) {
	root, all := load(t)
	covered := map[string]bool{"store rule 21": true} // the store's callers keep it
	for _, m := range all {
		for _, rule := range m.rules {
			covered[rule] = true
		}
	}
	for page, prefix := range map[string]string{"replication.md": "R", "load.md": "R", "doubt.md": "R", "store.md": "store rule ", "quarantine.md": "D"} {
		text := read(t, filepath.Join(root, "docs/design", page))
		headings := regexp.MustCompile(`(?m)^### (?:<a id="\w+"></a>)?(?:R|Rule |D)(\d+)\b`).FindAllStringSubmatch(text, -1)
		if len(headings) == 0 {
			t.Errorf("found no rules in %s", page)
		}
		for _, h := range headings {
			if !covered[prefix+h[1]] {
				t.Errorf("no patch breaks %s%s", prefix, h[1])
			}
		}
	}
}

// TestRunner runs the command on a small module.
func TestRunner(t *testing.T) {
	tier.Slow(t)
	t.Chdir(t.TempDir())
	const header = "Rule: R1\nBug: the sum is wrong\nTest: p "
	const wrongSum = "\n@@ p sum\n-n += x\n+n -= x\n"
	for path, text := range map[string]string{
		"go.mod":      "module m\ngo 1.26\n",
		"p/p.go":      "package p\nfunc sum(_ bool, xs ...int) (n int) {\n\tfor _, x := range xs {\n\t\tn += x // add\n\t}\n\treturn n\n}\n",
		"p/p_test.go": "package p\nimport \"testing\"\nfunc TestSum(t *testing.T) { if sum(true, 1, 2) != 3 { t.Fail() } }\nfunc TestFails(t *testing.T) { t.Fail() }\n",

		"tests/mutations/p/caught.patch":   header + "TestSum" + wrongSum,
		"tests/mutations/p/harmless.patch": header + "TestSum\n@@ p sum\n+n = 0\n",
		"tests/mutations/p/invalid.patch":  header + "TestSum\n@@ p sum\n+unused := 0\n",
		"tests/mutations/p/stale.patch":    header + "TestSum\n@@ p sum\n-n *= x\n",
		"tests/mutations/p/failing.patch":  header + "TestFails" + wrongSum,
		"tests/mutations/p/missing.patch":  header + "TestMissing" + wrongSum,
	} {
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	// The runner's report resembles that of go test, so keep it out of ours.
	stdout, stderr := os.Stdout, os.Stderr
	defer func() { os.Stdout, os.Stderr = stdout, stderr }()
	report, err := os.Create("report")
	if err != nil {
		t.Fatal(err)
	}
	defer report.Close()
	os.Stdout, os.Stderr = report, report
	for names, want := range map[string]string{
		"caught harmless": "1 of 2 were not caught",
		"invalid":         "build the tests of p",
		"stale":           "contains these lines 0 times",
		"failing":         "does not pass without a mutation",
		"missing":         "does not pass without a mutation",
		"unknown":         "there is no",
	} {
		if err := run(strings.Fields(names)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", names, err, want)
		}
	}
	for _, want := range []string{"PASS: caught", "FAIL: harmless", "p.go+invalid:"} {
		if got := read(t, "report"); !strings.Contains(got, want) {
			t.Errorf("the report lacks %q: %q", want, got)
		}
	}
}

func FuzzParsePatch(f *testing.F) {
	f.Add("Rule: R1\nBug: b\nTest: p TestP -x\n\n@@ p f\n a\n-b\n+c\n", "a\nb\n")
	f.Add("Rule: R1\nBug: b\nUncaught: u\n@@ p f\n+c\n?", "")
	f.Fuzz(func(t *testing.T, patch, body string) {
		m, err := parsePatch("m", patch)
		if err != nil {
			return
		}
		for _, h := range m.hunks {
			if got, err := h.apply(body); err == nil && !strings.Contains(got, strings.Join(h.new, "\n")) {
				t.Errorf("%q lacks the new lines %q", got, h.new)
			}
		}
	})
}

func TestATestHasFiveRunsToFail(t *testing.T) {
	for failsIn, want := range map[string]string{
		"1": "PASS caught by TestX (0.00s)",
		"5": "PASS caught by TestX (0.00s) in run 5",
		"6": "FAIL TestX does not fail when it is wrong",
	} {
		r := &runner{dir: t.TempDir()}
		script := `#!/bin/sh
echo >>"$0.runs"
[ "$(wc -l <"$0.runs")" = ` + failsIn + ` ] || exit 0
echo '--- FAIL: TestX (0.00s)'
exit 1
`
		if err := os.WriteFile(r.binary("."), []byte(script), 0o755); err != nil {
			t.Fatal(err)
		}
		verdict, detail := r.check(&mutation{bug: "it is wrong", tests: []test{{pkg: ".", name: "TestX"}}})
		if got := verdict + " " + detail; got != want {
			t.Errorf("fails in run %s: %s", failsIn, got)
		}
	}
}

package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// With this variable the test binary is a runner that knows only end-to-end tests.
const runnerVariable = "SHEEP_TEST_RUNNER"

func TestMain(m *testing.M) {
	if os.Getenv(runnerVariable) != "" || len(os.Args) > 1 && os.Args[1] == superviseArgument {
		os.Exit(exitStatus(os.Args[1:], func(c *catalog) error {
			c.add("prepare/guest", 0, computes, "false")
			return c.addEndToEnd()
		}))
	}
	m.Run()
}

// project is a repository with fake tests, which note each of their starts in .test/ran.
type project struct {
	*testing.T
	dir, tmp string
}

const pass = `echo "PASS $0" >>"$STORY_LOG"`

func newProject(t *testing.T) project {
	p := project{t, t.TempDir(), t.TempDir()}
	p.write(".gitignore", ".test\n")
	p.write("scripts/install-deps", "#!/bin/sh\n")
	p.write(gateRecord, "")
	p.shell("git init -q")
	p.commit()
	return p
}

func (p project) must(err error) {
	p.Helper()
	if err != nil {
		p.Fatal(err)
	}
}

func (p project) write(name, text string) {
	p.must(os.MkdirAll(filepath.Join(p.dir, filepath.Dir(name)), 0o777))
	p.must(os.WriteFile(filepath.Join(p.dir, name), []byte(text), 0o777))
}

func (p project) read(name string) string {
	data, _ := os.ReadFile(filepath.Join(p.dir, name))
	return string(data)
}

func (p project) test(name, header, body string) {
	p.write("tests/e2e/"+name, "#!/bin/bash\n"+header+"\necho ${0##*/} >>.test/ran\n"+body+"\n")
}

func (p project) shell(line string) string {
	p.Helper()
	cmd := exec.Command("sh", "-ec", line)
	cmd.Dir, cmd.Env = p.dir, []string{"PATH=" + os.Getenv("PATH")}
	out, err := cmd.CombinedOutput()
	if err != nil {
		p.Fatalf("%s: %v: %s", line, err, out)
	}
	return string(out)
}

func (p project) commit() {
	p.shell("git add -A; git -c user.name=t -c user.email=t@example.org commit -qm change")
}

func (p project) command(args string) *exec.Cmd {
	cmd := exec.CommandContext(p.Context(), "/proc/self/exe", strings.Fields(args)...)
	cmd.Dir, cmd.Env = p.dir, []string{"PATH=" + os.Getenv("PATH"), runnerVariable + "=1", "TMPDIR=" + p.tmp}
	return cmd
}

func (p project) run(args string, status int, wanted ...string) {
	p.Helper()
	cmd := p.command(args)
	out, _ := cmd.CombinedOutput()
	if got := cmd.ProcessState.ExitCode(); got != status {
		p.Fatalf("%s: status %d, want %d:\n%s", args, got, status, out)
	}
	for _, text := range wanted {
		if !strings.Contains(string(out), text) {
			p.Fatalf("%s does not print %q:\n%s", args, text, out)
		}
	}
}

// ran expects the tests that have started since its last call, sorted by name.
func (p project) ran(want string) {
	p.Helper()
	if got := strings.TrimSpace(p.shell("touch .test/ran; sort .test/ran | xargs; rm .test/ran")); got != want {
		p.Fatalf("the tests %q ran, want %q", got, want)
	}
}

func (p project) await(file string) {
	p.Helper()
	p.shell("timeout 60 sh -c 'until [ -e " + file + " ]; do sleep 0.02; done'")
}

func TestResumesAfterASignal(t *testing.T) {
	for _, signal := range []os.Signal{syscall.SIGKILL, syscall.SIGINT} {
		p := newProject(t)
		p.test("x/a", "", pass)
		p.test("x/b", "", "[ -e .test/waits ] || { touch .test/waits; exec sleep 600; }; "+pass)
		p.test("x/c", "", pass)
		cmd := p.command("gate")
		p.must(cmd.Start())
		p.await(".test/waits")
		p.must(cmd.Process.Signal(signal))
		cmd.Wait()
		p.shell("find " + p.tmp + " -name " + scratchLock + " | xargs -I{} flock -w 60 {} true") // b has ended
		p.ran("a b")
		p.run("gate --check", 1, "never run: end-to-end/x/b")
		p.run("gate", 0, "2 passed, 0 failed\n")
		p.ran("b c")
		p.run("gate --check", 0)
		if left := p.shell("ls " + p.tmp); left != "" {
			t.Errorf("after %v, %s is left", signal, left)
		}
	}
}

func TestOutcomes(t *testing.T) {
	for _, c := range []struct {
		name, header, body string
		ci, gate           int
		says               string
	}{
		{"pass", "# needs: sh /dev/null history", pass, 0, 0, "1 passed, 0 failed"},
		{"missing tool", "# needs: no-such-tool", pass, 0, 1, "needs no-such-tool"},
		{"need of a library", "", ": $lib_dir/lib-x.sh; " + pass, 0, 1, "needs /no/such/file"},
		{"partial skip", "", "echo '    skipped: too dark'; " + pass, 0, 1, "too dark"},
		{"exempt", "# needs: moon", pass, 0, 0, "needs moon"},
		{"no check", "", "", 1, 1, "it made no check"},
		{"failed check", "", `echo FAIL sum >>"$STORY_LOG"`, 1, 1, "FAIL sum"},
		{"exit status", "", pass + "; exit 3", 1, 1, "exit status 3"},
		{"killed", "", pass + "; kill -9 $$", 1, 1, "exit status 137"},
		{"hang", "# limit: 1", "trap 'exit 0' TERM; " + pass + "; sleep 600", 1, 1, "not done after 1s"},
		{"wrong header", "# kind: quick", pass, 1, 1, "write waits, computes or timed"},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := newProject(t)
			p.write(exemptFile, "# It is day.\n/a: needs moon$\n")
			p.write("tests/e2e/lib/lib-x.sh", "# needs: /no/such/file\n")
			p.test("x/a", c.header, c.body)
			p.commit()
			p.run("ci", c.ci, c.says)
			if changes := p.shell("git status --porcelain"); changes != "" {
				t.Errorf("CI has changed the tree: %s", changes)
			}
			p.run("gate", c.gate, c.says)
			p.run("gate --check", c.gate)
			p.test("x/a", "# long: yes\n"+c.header, c.body)
			p.run("long", c.ci, c.says)
			p.run("long --strict", c.gate, c.says)
		})
	}
}

func TestFailedPreparationStopsOnlyItsTests(t *testing.T) {
	p := newProject(t)
	for _, program := range preparedNeeds["guest"] {
		p.write("bin/"+program, "")
	}
	t.Setenv("PATH", os.Getenv("PATH")+":"+p.dir+"/bin")
	p.test("x/a", "# needs: guest", pass)
	p.test("x/b", "", pass)
	p.run("gate", 1, "FAIL prepare/guest", "1 of 2 tests have not run")
	p.ran("b")
}

func TestWhatAChangeRepeats(t *testing.T) {
	p := newProject(t)
	p.test("x/ci", "", pass)
	p.test("nvme/nvme", "# long: yes", ": ../lib/lib.sh $lib_dir/lib-x.sh; "+pass)
	p.test("x/page", "# long: yes", `: "$repo/docs/page.md"; `+pass)
	p.run("gate ci", 0)
	p.ran("ci")
	p.run("gate", 0)
	p.ran("nvme page")
	for _, c := range [][2]string{
		{"README.md", ""},
		{"internal/nvme/x_test.go", ""},
		{"tests/e2e/x/page", "page"},
		{"docs/page.md", "page"},
		{"tests/e2e/lib/lib.sh", "ci"},
		{"tests/e2e/lib/lib-x.sh", "nvme"},
		{"internal/nvme/x.go", "ci nvme page"},
		{"objstore/x.go", "ci page"},
	} {
		p.write(c[0], p.read(c[0])+"\n")
		p.commit() // with the record
		p.run("gate", 0)
		p.ran(c[1])
	}
	p.commit()
	clone := project{t, t.TempDir(), p.tmp}
	p.shell("git clone -q --depth 1 file://$PWD " + clone.dir)
	clone.run("gate --check", 0, "2 passed, 1 passed with an older product")
}

func TestFlakyTestNeedsACause(t *testing.T) {
	p := newProject(t)
	p.test("x/a", "", "echo evidence; mkdir .test/once && exit 1; "+pass)
	p.run("gate", 1, "Output: .test/logs/")
	p.run("gate", 0)
	failure := strings.TrimSpace(p.shell(`awk '$2 == "FAIL" { print $1, $3 }' ` + gateRecord))
	for _, causes := range []string{"", failure + ":\n", "2020-01-01T00:00:00Z end-to-end/x/a: another failure\n"} {
		p.write(causesFile, causes)
		p.run("gate --check", 1, "passed unchanged after a failure", failure+": CAUSE", ".test/failure-")
	}
	p.write(causesFile, failure+": it fails once on purpose\n")
	p.run("gate --check", 0, "later passed unchanged: end-to-end/x/a (FAIL")
	if logs := p.shell("cat .test/failure-*"); logs != "evidence\n" {
		t.Errorf("the logs have %q, want the output of the failure alone", logs)
	}
}

func TestRecordKeepsLastResultsAndFailures(t *testing.T) {
	// Each result is an outcome and the version of the product that had it.
	for results, want := range map[string]string{
		"pass:1 pass:2 pass:3":               "pass:3",
		"pass:1 pass:2 FAIL:3":               "pass:2 FAIL:3",
		"pass:1 FAIL:2 pass:3 pass:4":        "FAIL:2 pass:4",
		"FAIL:1 pass:1 pass:2 pass:3":        "FAIL:1 pass:1 pass:3",
		"SKIP:1 FAIL:2 exempt:3 exempt:4":    "SKIP:1 FAIL:2 exempt:4",
		"FAIL:1 FAIL:1 pass:1 FAIL:2 pass:3": "FAIL:1 FAIL:1 pass:1 FAIL:2 pass:3",
	} {
		t.Chdir(t.TempDir())
		p := project{T: t}
		p.must(os.Mkdir(localDir, 0o777))
		for i, result := range strings.Fields(results) {
			word, product, _ := strings.Cut(result, ":")
			for _, name := range []string{"b", "a"} {
				p.must(addEntry("record", entry{fmt.Sprint(i), outcome(word), name, "c", 0, 1, 1, "i", product}))
			}
		}
		r, err := readRecord("record")
		p.must(err)
		var got []string
		for _, e := range r["a"] {
			got = append(got, fmt.Sprint(e.outcome, ":", e.product))
		}
		if text := p.read("record"); strings.Join(got, " ") != want || strings.LastIndex(text, " a commit") > strings.Index(text, " b commit") {
			t.Errorf("after %s, want %s, sorted by name:\n%s", results, want, text)
		}
	}
}

func TestControllers(t *testing.T) {
	for _, c := range []struct {
		name  string
		files map[string]string
		want  bool
	}{
		{"v2", map[string]string{"cgroup.controllers": "cpuset cpu io\n"}, true},
		{"v1", map[string]string{"cpu/quota": ""}, true},
		{"v2 without it", map[string]string{"cgroup.controllers": "cpuset io\n"}, false},
		{"a container", map[string]string{"cgroup.type": "domain\n", "cgroup.controllers": "cpu\n"}, false},
		{"a container that has enabled it", map[string]string{"cgroup.type": "domain\n", "cgroup.subtree_control": "cpu\n"}, true},
		{"no groups", nil, false},
	} {
		p := project{T: t, dir: t.TempDir()}
		for name, text := range c.files {
			p.write(name, text)
		}
		if got := hasController(p.dir, "cpu", "cpu/quota"); got != c.want {
			t.Errorf("%s: %v, want %v", c.name, got, c.want)
		}
	}
}

func TestRecordedTimes(t *testing.T) {
	p := newProject(t)
	p.test("x/a", "", pass)
	p.test("x/b", "", pass)
	p.write(gateRecord, entry{"then", passed, "end-to-end/x/a", "c", 0, 3600, 120, "i", "p"}.String()+"\n")
	p.run("gate --times", 0, "    2        1      60     2  end-to-end\n")
	p.run("gate end-to-end --for 45m", 0, "1 of 2 tests have not run")
	p.ran("b")
	p.run("gate --check", 1, "outdated: end-to-end/x/a")
}

func TestTreeWithoutGit(t *testing.T) {
	p := newProject(t)
	p.test("x/a", "# core: yes", pass)
	p.shell("rm -rf .git")
	p.run("", 0, "1 passed")
	p.run("gate", 1, "needs a clone")
}

func TestBadArguments(t *testing.T) {
	p := newProject(t)
	for _, args := range []string{"nothing", "long nothing", "gate --for", "gate --for 45", "gate --for -1m", "ci --check", "gate -"} {
		p.run(args, 64, "see scripts/test --help")
	}
}

// Two tests take the same names at the same time, and leave a process and a file behind.
func TestNamespaces(t *testing.T) {
	if _, err := supervised(context.Background(), []string{"true"}, nil, true, nil, io.Discard); err != nil {
		t.Skip("needs root and namespaces:", err)
	}
	p := newProject(t)
	for _, name := range []string{"x/a", "x/b"} {
		p.test(name, "# kind: waits\n# limit: 60", `set -e
			mkdir /run/lock/mine; mktemp
			ip link add mine type bridge; test -e /sys/class/net/mine
			orphan=$(sh -c 'true & echo $!'); while [ -e /proc/$orphan ]; do sleep 0.02; done
			setsid flock -s .test/ran sleep 600 &
			touch .test/${0##*/}; until [ -e .test/a -a -e .test/b ]; do sleep 0.02; done
			`+pass)
	}
	p.run("ci", 0, "2 passed")
	if left := p.shell("flock -n .test/ran ls " + p.tmp); left != "" {
		t.Errorf("%s is left", left)
	}
}

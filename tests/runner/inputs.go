package main

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// An input of a job is a file, a directory, DIR/* for the files directly in one, or one of these.
const (
	everything    = ":everything"
	theProduct    = ":product"
	testLibraries = ":libraries" // the Go packages that the tests of other packages import
)

// core is replication and the store. A fault there can lose data.
const core = "cluster/client cluster/lead cluster/lease cluster/replica cluster/state cluster/wire objstore"

// subjects says which directories of the product a part of the long tests is about. A change there
// repeats the part. That is a judgment: nearly every test runs nearly all of the product. A part
// without a row is repeated after every change of the product.
var subjects = map[string]string{
	"end-to-end/backup":       "vdi/backup vdi/fill vdi/mirror",
	"end-to-end/cli":          "cmd internal/app/cli",
	"end-to-end/failures":     "cluster/gossip cluster/guard " + core,
	"end-to-end/hosts":        "internal/app/libvirt internal/app/setup scripts/debian scripts/systemd",
	"end-to-end/integrations": "", // each test names its directory of integrations
	"end-to-end/load":         "cluster/wire internal/membudget objstore",
	"end-to-end/monitoring":   "cluster/admin cluster/health cluster/monitor internal/app/watch scripts/monitoring",
	"end-to-end/nbd":          "cmd/sheep-nbd internal/app/claim internal/app/direct internal/app/nbdkernel internal/block internal/vhost nbd",
	"end-to-end/nodes":        "cluster/node cluster/place cluster/state cluster/transfer internal/app/daemon",
	"end-to-end/nvme":         "internal/nvme",
	"end-to-end/packaging":    "go.mod scripts/debian scripts/packaging scripts/systemd",
	"end-to-end/recovery":     "cluster/consensus " + core,
	"end-to-end/security":     "cluster/trust internal/app/certs",
	"end-to-end/vdi":          "cluster/collect cluster/erasure vdi/* vdi/crypt vdi/fill vdi/image",
	"beyond":                  "cluster/replica",
	"damage":                  "cluster/consensus cluster/replica objstore",
	"mutations":               "", // each patch names its packages
	"nvme-hosts":              "internal/nvme",
	"old-images":              "cluster/replica",
	"overwrites":              "cluster/erasure",
	"robot":                   "cluster/health",
	"simulation":              "cluster objstore vdi/*",
	"site":                    "internal/app/libvirt internal/app/setup scripts/systemd " + core,
}

// tree is the working tree when the run began, without the record and the files that git ignores.
// Results refer to its contents, so they stay valid when these are committed or rebased.
type tree struct {
	commit string // ends with + if files differ from it
	names  []string
	text   map[string]string
	sums   map[[2]string][]byte // see sum
}

// noCommit is the commit of a tree that git cannot read, such as an unpacked archive.
const noCommit = "none"

func git(args ...string) (string, error) {
	out, err := exec.Command("git", args...).Output()
	return strings.TrimSpace(string(out)), err
}

func listFiles() (commit string, names []string, err error) {
	if commit, err = git("rev-parse", "--short=8", "HEAD"); err != nil {
		err = filepath.WalkDir(".", func(name string, _ fs.DirEntry, err error) error {
			if name == localDir || name == ".git" {
				return fs.SkipDir
			}
			names = append(names, name)
			return err
		})
		return noCommit, names, err
	}
	if changes, err := git("--no-optional-locks", "status", "--porcelain", ":!"+gateRecord); changes != "" || err != nil {
		commit += "+"
	}
	listed, err := git("ls-files", "-zco", "--exclude-standard", ":!"+gateRecord)
	return commit, strings.Split(listed, "\x00"), err
}

func readTree() (*tree, error) {
	commit, names, err := listFiles()
	if err != nil {
		return nil, fmt.Errorf("list the files of the tree: %w", err)
	}
	t := &tree{commit: commit, text: map[string]string{}, sums: map[[2]string][]byte{}}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		data, err := os.ReadFile(name)
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.EISDIR) {
			continue
		} else if err != nil {
			return nil, err
		}
		t.names, t.text[name] = append(t.names, name), string(data)
	}
	return t, nil
}

func (t *tree) glob(pattern string) []string {
	return slices.DeleteFunc(slices.Clone(t.names), func(name string) bool {
		matched, _ := path.Match(pattern, name)
		return !matched
	})
}

func withinAny(name string, dirs ...string) bool {
	return slices.ContainsFunc(dirs, func(dir string) bool { return within(name, dir) })
}

func includes(input, file string) bool {
	switch input {
	case everything:
		return true
	case testLibraries:
		return withinAny(file, "tests/world", "tests/seeded", "tests/tier", "tests/example") && !isTest(file)
	case theProduct:
		if within(file, "scripts") {
			return withinAny(file, "scripts/debian", "scripts/monitoring", "scripts/packaging", "scripts/systemd")
		}
		return file[0] != '.' && !withinAny(file, "docs", "tests") && path.Ext(file) != ".md" && !isTest(file)
	}
	if dir, ok := strings.CutSuffix(input, "/*"); ok {
		return within(file, dir) && path.Dir(file) == dir
	}
	return within(file, input)
}

func isTest(file string) bool {
	return strings.HasSuffix(file, "_test.go") || strings.Contains(file, "/testdata/")
}

// sum hashes the files that belong to both inputs.
func (t *tree) sum(a, b string) []byte {
	key := [2]string{a, b}
	if t.sums[key] == nil {
		h := sha256.New()
		for _, name := range t.names {
			if includes(a, name) && includes(b, name) {
				fmt.Fprintf(h, "%q %d %s", name, len(t.text[name]), t.text[name])
			}
		}
		t.sums[key] = h.Sum(nil)
	}
	return t.sums[key]
}

// digest changes when the job has to run again.
func (t *tree) digest(j *job) string {
	h := sha256.New()
	fmt.Fprintf(h, "%q", j.command)
	for _, input := range j.inputs {
		h.Write(t.sum(input, everything))
	}
	dirs, hasRow := subjects[j.part()]
	if !hasRow {
		dirs = theProduct
	}
	for dir := range strings.FieldsSeq(dirs) {
		h.Write(t.sum(dir, theProduct))
	}
	return fmt.Sprintf("%.5x", h.Sum(nil))
}

func (t *tree) productDigest() string { return fmt.Sprintf("%.5x", t.sum(theProduct, everything)) }

package repo

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const module = "github.com/sheepdog-go/sheepdog/"

// helpers may be imported by every package but those of the cluster map, which are pure.
var helpers = []string{"internal/connlimit", "internal/durable", "internal/invariant", "internal/load", "internal/logsink", "internal/mounttable", "internal/pki", "internal/procfs", "internal/program", "internal/units", "internal/wait"}

// floors says which packages of ours a package may import; a name stands for what is below it too.
// Imports point down only: nbd knows nothing of clusters, cluster nothing of VDIs, objstore of
// nobody. A package that no line names may import nothing of ours.
//
// The first line that fits a package counts. Each package of internal has a line of its own, which
// stands for nothing below it.
var floors = []struct {
	packages string
	may      []string
}{
	// The helpers and the protocols know nothing of clusters.
	{"internal/block", nil},
	{"internal/connlimit", nil},
	{"internal/durable", []string{"objstore/vfs"}},
	{"internal/invariant", nil},
	{"internal/load", nil},
	{"internal/logsink", nil},
	{"internal/logtail", nil},
	{"internal/membudget", nil},
	{"internal/mounttable", nil},
	{"internal/nvme", []string{"internal/block", "internal/nvme/internal/proto"}},
	{"internal/nvme/initiator", []string{"internal/block", "internal/nvme", "internal/nvme/internal/proto"}},
	{"internal/nvme/internal/proto", nil},
	{"internal/nvme/nvmetest", []string{"internal/block", "internal/nvme"}},
	{"internal/pki", nil},
	{"internal/plain", nil},
	{"internal/procfs", nil},
	{"internal/program", nil},
	{"internal/sdnotify", nil},
	{"internal/units", nil},
	{"internal/version", nil},
	{"internal/vhost", []string{"internal/block", "internal/vhost/internal/proto"}},
	{"internal/vhost/internal/proto", nil},
	{"internal/vhost/vhosttest", []string{"internal/vhost/internal/proto"}},
	{"internal/wait", nil},

	{"nbd", []string{"nbd", "internal/block"}},
	{"objstore/stripe", nil},
	{"objstore", []string{"objstore"}},

	// The agreed state is pure: what it imports is pure too.
	{"cluster/place", nil},
	{"cluster/retain", nil},
	{"cluster/state", []string{"cluster/place", "cluster/retain"}},

	{"cluster/rescue", []string{"cluster/state"}},
	{"cluster/rewind", []string{"cluster/state"}},
	{"cluster/health", []string{"cluster/rescue", "cluster/retain", "cluster/state"}},
	{"cluster/balance", []string{"cluster/place", "cluster/state"}},

	{"cluster/textfile", nil},
	{"cluster/aside", []string{"cluster/state", "objstore"}},
	{"cluster/beat", nil},
	{"cluster/wire", []string{"cluster/beat", "cluster/state"}},
	{"cluster/stall", []string{"cluster/health", "cluster/beat", "cluster/state"}},
	{"cluster/holder", []string{"cluster/events", "cluster/stall", "cluster/health", "cluster/beat", "cluster/wire", "cluster/state", "objstore"}},
	{"cluster/replica/internal/badblock", nil},
	{"cluster/replica/internal/copier", []string{"cluster/wire", "objstore"}},
	{"cluster/replica/internal/numbering", []string{"cluster/wire"}},
	{"cluster/replica/internal/takeover", []string{"cluster/replica/internal/numbering", "cluster/wire"}},
	{"cluster/replica", []string{"cluster/replica/internal", "cluster/aside", "cluster/events", "cluster/stall", "cluster/health", "cluster/holder", "cluster/beat", "cluster/wire", "cluster/state", "objstore"}},
	// Background jobs use replication, and not each other.
	{"cluster/collect", []string{"cluster/retain", "cluster/stall", "cluster/health", "cluster/replica", "cluster/beat", "cluster/wire", "cluster/state", "objstore"}},
	{"cluster/transfer", []string{"cluster/stall", "cluster/health", "cluster/replica", "cluster/beat", "cluster/wire", "cluster/state", "objstore"}},
	{"cluster/erasure", []string{"cluster/stall", "cluster/health", "cluster/replica", "cluster/holder", "cluster/beat", "cluster/wire", "cluster/state", "objstore"}},
	{"cluster/client", []string{"cluster/beat", "cluster/wire", "cluster/state", "objstore"}},
	{"cluster/quiesce", []string{"cluster/client", "cluster/state", "cluster/textfile"}},
	{"cluster/metafile", []string{"objstore/vfs"}},
	{"cluster/nodedir", []string{"cluster/metafile", "cluster/wire", "cluster/state", "objstore"}},
	{"cluster/consensus/medium", []string{"cluster/metafile"}},
	{"cluster/consensus/memlog", []string{"cluster/consensus/medium", "cluster/state"}},
	{"cluster/consensus", []string{"cluster/health", "cluster/consensus/medium", "cluster/metafile", "objstore/vfs", "cluster/beat", "cluster/wire", "cluster/state"}},
	{"cluster/lease", []string{"cluster/wire", "cluster/state"}},
	{"cluster/door", []string{"cluster/trust"}},
	{"cluster/gossip", []string{"cluster/door", "cluster/health", "cluster/beat", "cluster/wire", "cluster/state"}},
	{"cluster/trust", []string{"cluster/beat", "cluster/wire", "cluster/state"}},
	{"cluster/guard", []string{"cluster/trust", "cluster/wire", "cluster/state"}},
	{"cluster/lead", []string{"cluster/health", "cluster/beat", "cluster/consensus", "cluster/lease", "cluster/gossip", "cluster/retain", "cluster/wire", "cluster/state"}},
	{"cluster/events", []string{"cluster/health", "cluster/metafile", "cluster/state", "objstore/vfs"}},
	{"cluster/audit", []string{"cluster/metafile", "cluster/state", "objstore/vfs"}},
	{"cluster/access", []string{"cluster/door", "objstore", "cluster/audit", "cluster/trust", "cluster/wire", "cluster/state"}},
	{"cluster/manage", []string{"cluster/rewind", "cluster/events", "cluster/health", "cluster/rescue", "cluster/access", "cluster/audit", "cluster/trust", "cluster/retain", "cluster/wire", "cluster/state", "internal/units"}},
	{"cluster/monitor", []string{"cluster/admin/traffic", "cluster/events", "cluster/health", "cluster/manage", "cluster/rescue", "cluster/beat", "cluster/trust", "cluster/state"}},
	{"cluster/admin", []string{"cluster/door", "cluster/monitor", "cluster/events", "cluster/health", "cluster/manage", "cluster/rescue", "cluster/beat", "cluster/access", "cluster/audit", "cluster/trust", "cluster/admin", "cluster/state"}},
	{"cluster/node", []string{"cluster/door", "cluster/stall", "cluster/events", "cluster/health", "cluster/nodedir", "cluster/balance", "cluster/metafile", "cluster/rescue", "cluster/beat", "cluster/access", "cluster/audit", "cluster/trust", "cluster/replica", "cluster/client", "cluster/consensus", "cluster/lease", "cluster/gossip", "cluster/guard", "cluster/lead",
		"cluster/collect", "cluster/transfer", "cluster/erasure", "cluster/wire", "cluster/state", "objstore"}},
	{"cluster", []string{"cluster", "objstore"}},

	{"vdi", []string{"vdi", "internal/block", "nbd", "internal/nvme", "cluster", "objstore"}},

	// The parts of the programs stand above all of those.
	{"internal/app/backupdir", []string{"cluster/manage", "cluster/state"}},
	{"internal/app/bind", []string{"cluster/wire"}},
	{"internal/app/certs", []string{"cluster/state", "cluster/textfile", "cluster/trust", "cluster/wire", "nbd"}},
	{"internal/app/claim", []string{"cluster/client", "cluster/state", "internal/app/platform", "internal/block",
		"internal/vhost", "nbd", "vdi"}},
	{"internal/app/cli/cliflags", []string{"cluster/door", "nbd", "vdi/crypt", "vdi/offline"}},
	{"internal/app/cli/clitest", []string{"internal/app/cli/cmdline"}},
	{"internal/app/cli/cmdline", []string{"cluster/manage", "cluster/state", "internal/app/cli/nodes",
		"internal/plain", "internal/version"}},
	{"internal/app/cli/interrupt", nil},
	{"internal/app/cli/nodes", []string{"cluster/access", "cluster/client", "cluster/manage", "cluster/metafile",
		"cluster/nodedir", "cluster/state", "cluster/textfile", "cluster/trust", "cluster/wire",
		"internal/app/hostdir", "objstore/vfs"}},
	{"internal/app/cli/output", []string{"internal/plain"}},
	{"internal/app/cli/waiting", []string{"internal/plain"}},
	{"internal/app/daemon", []string{"cluster/access", "cluster/admin", "cluster/admin/doctor",
		"cluster/admin/page", "cluster/admin/traffic", "cluster/aside", "cluster/audit", "cluster/beat",
		"cluster/client", "cluster/manage", "cluster/monitor", "cluster/node", "cluster/nodedir", "cluster/replica", "cluster/state",
		"cluster/trust", "cluster/wire", "internal/app/backupdir", "internal/app/bind", "internal/app/certs",
		"internal/app/claim", "internal/app/direct", "internal/logtail", "internal/membudget", "internal/nvme",
		"internal/version", "nbd", "objstore", "objstore/vfs", "vdi", "vdi/image", "vdi/mirror", "vdi/portal",
		"vdi/sheepdog/server"}},
	{"internal/app/direct", []string{"cluster/beat", "cluster/trust", "internal/app/claim", "nbd"}},
	{"internal/app/hostdir", []string{"cluster/nodedir", "cluster/trust"}},
	{"internal/app/libvirt", []string{"cluster/manage", "cluster/state", "internal/app/claim",
		"internal/app/nbdtab", "internal/app/platform"}},
	{"internal/app/nbdkernel", []string{"cluster/state", "nbd"}},
	{"internal/app/nbdtab", []string{"cluster/textfile"}},
	{"internal/app/platform", nil},
	{"internal/app/poweroff", []string{"cluster/manage", "cluster/state"}},
	{"internal/app/setup", []string{"cluster/health", "cluster/manage", "cluster/metafile", "cluster/node",
		"cluster/nodedir", "cluster/state", "cluster/trust", "cluster/wire", "internal/app/cli/nodes",
		"internal/app/hostdir", "objstore", "objstore/vfs"}},
	{"internal/app/watch", []string{"cluster/health", "cluster/manage", "internal/app/cli/output",
		"internal/plain"}},
	{"cmd", []string{"internal", "vdi", "nbd", "cluster", "objstore"}},
	{"integrations/csi", []string{"vdi/backup", "vdi/crypt", "cluster/client", "cluster/manage", "cluster/state", "internal/app/cli/nodes", "internal/version"}},
	// builds clusters of true daemons for tests, and looks across floors as they do
	{"tests/world", []string{"tests/seeded", "tests/tier", "internal/wait", "internal/app/daemon", "internal/app/certs", "internal/block", "nbd", "internal/nvme", "vdi", "cluster", "objstore"}},
	// runs a real daemon for the examples
	{"tests/example", []string{"internal/app/daemon", "cluster", "objstore"}},
	// follows the agreed map, as clients do
	{"tests/tools/whole", []string{"cluster/trust", "cluster/manage", "cluster/client", "cluster/wire", "cluster/state"}},
	// speaks to a node as callers without the right would
	{"tests/tools/refused", []string{"cluster/trust", "cluster/manage", "cluster/wire", "cluster/state"}},
	// knows only the packaged programs
	{"tests/site", []string{"tests/site"}},
	// what looks at us from outside
	{"tests", []string{"tests", "internal/block", "nbd", "internal/nvme", "internal/vhost"}},
}

// rooms says where else's modules live: only there may they be imported.
var rooms = []struct {
	module string
	in     []string
}{
	{"github.com/urfave/cli", []string{"cmd", "internal/app/cli", "internal/app/certs"}},
	{"github.com/vbauerster/mpb", []string{"cmd"}},
	{"github.com/prometheus/client_golang", []string{"cluster/admin"}},
	{"github.com/swaggest", []string{"cluster/admin"}},
	{"github.com/moby/sys", []string{"internal/mounttable"}},
	{"github.com/mdlayher", []string{"internal/app/nbdkernel"}},
	{"github.com/hashicorp/memberlist", []string{"cluster/gossip"}},
	{"github.com/hashicorp/raft", []string{"cluster/consensus"}},
	{"lukechampine.com/adiantum", []string{"vdi/crypt"}},
	{"github.com/minio", []string{"vdi/backup/s3"}},
	{"gopkg.in/ini.v1", []string{"vdi/backup/s3"}},
	{"github.com/klauspost/compress", []string{"vdi/backup", "vdi/image", "vdi/mirror", "objstore/stripe"}},
	{"github.com/klauspost/reedsolomon", []string{"objstore/stripe"}},
	// a node asks early whether its file system has them
	{"github.com/cespare/xxhash", []string{"cluster/replica/internal/copier", "objstore/shard", "objstore/stripe", "objstore/vfs/simfs"}},
	{"github.com/pkg/xattr", []string{"objstore", "cluster/node"}},
	{"github.com/pojntfx/go-nbd", []string{"nbd", "tests"}},
}

// TestImportsPointDown reads the imports of every file of the module. Tests may look across floors,
// at what they test through.
func TestImportsPointDown(t *testing.T) {
	files := 0
	err := filepath.WalkDir(".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && name != "." && (strings.HasPrefix(d.Name(), ".") || d.Name() == "testdata") {
			return filepath.SkipDir
		}
		if d.IsDir() || !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") {
			return nil
		}
		files++
		f, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ImportsOnly)
		if err != nil {
			return err
		}
		for _, spec := range f.Imports {
			imported, err := strconv.Unquote(spec.Path.Value)
			if err != nil {
				return err
			}
			check(t, filepath.ToSlash(name), imported)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if files < 20 {
		t.Errorf("only %d files seen: the test runs in the wrong directory", files)
	}
}

func check(t *testing.T, file, imported string) {
	pkg := path.Dir(file)
	if ours, ok := strings.CutPrefix(imported, module); ok {
		if !allowed(pkg, ours) {
			t.Errorf("%s imports %s: imports point down only (see floors in deps_test.go)", file, ours)
		}
		return
	}
	for _, r := range rooms {
		if within(imported, r.module) && !anyWithin(pkg, r.in) {
			t.Errorf("%s imports %s, which lives in %v (see rooms in deps_test.go)", file, imported, r.in)
		}
	}
}

func allowed(pkg, imported string) bool {
	if anyWithin(imported, helpers) && !anyWithin(pkg, []string{"cluster/state", "cluster/place", "cluster/retain"}) {
		return true
	}
	for _, f := range floors {
		if pkg == f.packages || within(pkg, f.packages) && !within(pkg, "internal") {
			return anyWithin(imported, f.may)
		}
	}
	return false
}

func anyWithin(pkg string, roots []string) bool {
	for _, r := range roots {
		if within(pkg, r) {
			return true
		}
	}
	return false
}

func within(pkg, root string) bool { return pkg == root || strings.HasPrefix(pkg, root+"/") }

// TestLoadIsPure: the heuristics are given the time and the facts, so that tables can test them.
func TestLoadIsPure(t *testing.T) {
	may := []string{"cmp", "math", "slices", "sync", "sync/atomic", "time"}
	names, _ := filepath.Glob("internal/load/*.go")
	names = slices.DeleteFunc(names, func(name string) bool { return strings.HasSuffix(name, "_test.go") })
	if len(names) == 0 {
		t.Fatal("internal/load has no files")
	}
	for _, name := range names {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for n := range ast.Preorder(file) {
			switch n := n.(type) {
			case *ast.ImportSpec:
				if !slices.Contains(may, strings.Trim(n.Path.Value, `"`)) {
					t.Errorf("%s imports %s, which is none of %v", name, n.Path.Value, may)
				}
			case *ast.GoStmt:
				t.Errorf("%s starts a goroutine", name)
			case *ast.SelectorExpr:
				if pkg, f := selector(n); pkg == "time" && (f == "Sleep" || slices.Contains(clockReaders, f)) {
					t.Errorf("%s uses time.%s: let its caller pass the time", name, f)
				}
			}
		}
	}
}

// TestFloorsHaveTeeth: the table refuses what it is there to refuse.
func TestFloorsHaveTeeth(t *testing.T) {
	for _, bad := range [][2]string{{"nbd", "vdi"}, {"objstore", "cluster/state"}, {"cluster/replica", "vdi"}, {"cluster/state", "cluster/wire"},
		{"vdi", "cmd/sheep"}, {"cluster/client", "nbd"}, {"cluster/replica", "cluster/erasure"}, {"cluster/holder", "cluster/replica"},
		{"cluster/collect", "cluster/transfer"}, {"stranger", "nbd"},
		{"internal/wait", "internal/app/bind"}, {"vdi", "internal/app/claim"}, {"internal/app/daemon/new", "vdi"}} {
		if allowed(bad[0], bad[1]) {
			t.Errorf("%s may import %s", bad[0], bad[1])
		}
	}
	for _, good := range [][2]string{{"cmd/sheep-nbd", "vdi"}, {"nbd/nbdtest", "nbd"}, {"cluster/replica", "objstore"}} {
		if !allowed(good[0], good[1]) {
			t.Errorf("%s may not import %s", good[0], good[1])
		}
	}
}

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/tests/tier"
)

const jsonHost = "nqn.2014-08.org.nvmexpress:uuid:00000000-0000-0000-0000-000000000001"

// jsonRows are run in order with --json, on a secure cluster of one node. Each command needs a row,
// and one that makes something needs a row with makes.
var jsonRows = []struct {
	line  string // after "sheep"; NOBODY is an address without a node
	makes string // a part of the JSON that it prints, without spaces
	fails string // the code of its failure
	plain bool   // its output is no JSON
}{
	{line: "vdi create vm 1M", fails: "unformatted"},
	{line: "cluster format -c 1 --pgs 2", makes: `"token":`},
	{line: "cluster format -c 1", fails: "formatted"},
	{line: "cluster wait --healthy"},

	{line: "vdi create vm 1M", makes: `"name":"vm"`},
	{line: "vdi create vm 1M", fails: "exists"},
	{line: "vdi create vm much", fails: "invalid"},
	{line: "vdi create vm 1M -a NOBODY", fails: "unreachable"},
	{line: "vdi crate vm 1M", fails: "invalid"},
	{line: "vdi snapshot vm -s one -v", makes: `"export":"vm:one"`},
	{line: "vdi snapshot vm -s one", fails: "exists"},
	{line: "vdi snapshot none", fails: "missing"},
	{line: "vdi clone vm:one web-1 -v", makes: `"name":"web-1"`},
	{line: "vdi clone vm:one web-2 --copy", makes: `"name":"web-2"`},
	{line: "vdi clone vm:two web-3", fails: "missing"},
	{line: "vdi snapshot web-1 web-2", makes: `"export":"web-2:1"`},
	{line: "vdi export vm vm.raw", makes: `"path":"vm.raw","size":1048576`},
	{line: "vdi export none none.raw", fails: "missing"},
	{line: "vdi import vm.raw imported", makes: `"name":"imported"`},
	{line: "vdi import vm.raw at-once --now", makes: `"name":"at-once"`},
	{line: "vdi import vm.raw vm", fails: "exists"},
	{line: "vdi backup vm:one vm.backup", makes: `"path":"vm.backup"`},
	{line: "vdi restore restored vm.backup", makes: `"name":"restored"`},
	{line: "vdi delete imported", fails: "unconfirmed"},
	{line: "vdi delete imported vm:one -f"},
	{line: "vdi undelete imported --as back", makes: `"name":"back"`},
	{line: "vdi undelete vm:one", makes: `"tag":"one"`},
	{line: "vdi undelete imported", fails: "missing"},
	{line: "vdi set back protected=true"},
	{line: "vdi delete back -f", fails: "busy"},
	{line: "vdi list"},
	{line: "vdi info none", fails: "missing"},
	{line: "vdi resize vm 2M"},
	{line: "vdi rename back vm", fails: "exists"},
	{line: "vdi xml vm", fails: "invalid"},
	{line: "vdi rollback vm:one -f"},
	{line: "vdi tree"},
	{line: "vdi graph", plain: true},
	{line: "vdi read vm 0 512", plain: true},
	{line: "vdi write none", fails: "missing"},
	{line: "vdi fill"},
	{line: "vdi lock list"},
	{line: "vdi lock unlock none -f", fails: "missing"},
	{line: "vdi handover vm", fails: "stale"},
	{line: "vdi share restored"},
	{line: "vdi unshare restored"},
	{line: "vdi alter-copy vm -c 9 -f", fails: "invalid"},
	{line: "vdi compact none", fails: "missing"},
	{line: "vdi check vm"},
	{line: "vdi object vm"},
	{line: "vdi change-key none", fails: "invalid"},
	{line: "vdi setattr vm key value"},
	{line: "vdi getattr vm other", fails: "missing"},
	{line: "vdi history vm"},
	{line: "vdi top none", fails: "missing"},
	{line: "vdi recover none .", fails: "missing"},

	{line: "backup run backups vm web-*", makes: `"name":"web-2"`},
	{line: "backup list backups"},
	{line: "backup restore backups vm again", makes: `"name":"again"`},
	{line: "backup restore backups web-2 vm", fails: "exists"},
	{line: "backup restore backups none", fails: "missing"},
	{line: "backup serve backups vm", fails: "invalid"},
	{line: "backup check backups", makes: `"ok":true`},
	{line: "backup check backups none", fails: "missing"},
	{line: "backup delete backups vm -f"},
	{line: "backup change-key backups", fails: "invalid"},

	{line: "tenant create acme --size 1M", makes: `"name":"acme"`},
	{line: "tenant create acme", fails: "exists"},
	{line: "tenant set acme --vdis 1"},
	{line: "tenant host add acme " + jsonHost, makes: `"tenant":"acme"`},
	{line: "tenant host list"},
	{line: "tenant host remove acme " + jsonHost},
	{line: "tenant list"},
	{line: "tenant delete none", fails: "missing"},
	{line: "access create ann", makes: `"user":"ann"`},
	{line: "access create ann", fails: "exists"},
	{line: "access token create ann", makes: `"token":`},
	{line: "access token import none", fails: "missing"},
	{line: "access token refresh", fails: "invalid"},
	{line: "access token list"},
	{line: "access token delete ann 0", fails: "missing"},
	{line: "access certificate certs --server host1", makes: `"path":"certs"`},
	{line: "access grant ann read web-*"},
	{line: "access revoke ann web-*"},
	{line: "access role ann reader"},
	{line: "access metrics nobody", fails: "invalid"},
	{line: "access list"},
	{line: "access log"},
	{line: "access delete ann -f"},
	{line: "nvme grant web-1 " + jsonHost, makes: `"vdi":"web-1"`},
	{line: "nvme secret " + jsonHost},
	{line: "nvme list"},
	{line: "nvme move none 0", fails: "missing"},
	{line: "nvme revoke none " + jsonHost, fails: "missing"},

	{line: "mirror status"},
	{line: "mirror run NOBODY --every never", fails: "invalid"},
	{line: "mirror demote none -f", fails: "missing"},
	{line: "mirror promote none", fails: "missing"},
	{line: "mirror keep none daily", fails: "invalid"},
	{line: "mirror history none", fails: "missing"},
	{line: "mirror verify none", fails: "missing"},
	{line: "mirror yield none -f", fails: "missing"},
	{line: "mirror unpair none -f", fails: "missing"},
	{line: "mirror end none -f", fails: "missing"},

	{line: "status"},
	{line: "cluster info"},
	{line: "cluster space"},
	{line: "cluster events"},
	{line: "cluster doctor -a NOBODY", fails: "unreachable"},
	{line: "cluster check"},
	{line: "cluster watch --every never", fails: "invalid"},
	{line: "cluster join nonsense", fails: "invalid"},
	{line: "cluster token create", makes: `"token":`},
	{line: "cluster token list"},
	{line: "cluster token delete 0", fails: "missing"},
	{line: "cluster set scrub-speed 1M"},
	{line: "cluster alter-copy -c 1 -f"},
	{line: "cluster import nonsense", fails: "invalid"},
	{line: "cluster upgrade"},
	{line: "cluster secure"},
	{line: "cluster rotate-ca -a NOBODY", fails: "unreachable"},
	{line: "cluster rescue --dry-run -a NOBODY", fails: "unreachable"},
	{line: "cluster recover force -f"},
	{line: "cluster acknowledge nonsense", fails: "invalid"},
	{line: "cluster shutdown -a NOBODY", fails: "unreachable"},
	{line: "node list"},
	{line: "node info"},
	{line: "node recovery"},
	{line: "node drain 7", fails: "missing"},
	{line: "node rm 7", fails: "missing"},
	{line: "node ok-to-stop 7", fails: "missing"},
	{line: "node maintenance 7 on", fails: "missing"},
	{line: "node disk add second", makes: `/second"`},
	{line: "node disk list"},
	{line: "node disk class none fast", fails: "missing"},
	{line: "node disk remove none", fails: "missing"},
	{line: "node profile heap heap.out", makes: `"path":"heap.out"`},

	// These need no cluster, and most have no --json.
	{line: "setup", fails: "invalid"},
	{line: "dev", fails: "invalid"},
	{line: "daemon", fails: "invalid"},
	{line: "tls init tls", makes: `"path":"tls"`},
	{line: "tls server node2 --dir tls", makes: `"path":"node2"`},
	{line: "tls client ann ann --dir tls", makes: `"path":"ann"`},
	{line: "tls show none", fails: "missing"},
	{line: "disk check none", fails: "failed"},
	{line: "disk dump none", fails: "invalid"},
	{line: "disk list none", fails: "failed"},
	{line: "disk export none vm none.raw", fails: "failed"},
	{line: "completion bash", fails: "invalid"},
	{line: "man", fails: "invalid"},
}

// runLine runs a command in this process.
func runLine(t *testing.T, line string) (stdout, stderr string, exit int) {
	var out, errs bytes.Buffer
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	exit = run(ctx, strings.Fields("sheep "+line), strings.NewReader(""), &out, &errs)
	return out.String(), errs.String(), exit
}

// startNode runs a secure node that is not formatted, and has the test's commands use it in an
// empty directory. It returns an address without a node.
func startNode(t *testing.T) (nobody string) {
	tier.Slow(t)
	if raceEnabled {
		t.Skip("starts a node")
	}
	t.Chdir(t.TempDir())
	if err := errors.Join(os.Mkdir("backups", 0o700), os.Mkdir("second", 0o700)); err != nil {
		t.Fatal(err)
	}
	addr, nobody := runNode(t, "first")
	t.Setenv("SHEEP_ADDRESS", addr)
	return nobody
}

// runNode runs a blank, secure node until the test ends.
func runNode(t *testing.T, dir string) (addr, nobody string) {
	var addrs []string
	var held []net.Listener
	for range 4 {
		l, _, err := listenAll(nodeHosts[:1], lowPort)
		if err != nil {
			t.Fatal(err)
		}
		addrs, held = append(addrs, l[0].Addr().String()), append(held, l...)
	}
	closeAll(held)
	_, gossip, _ := net.SplitHostPort(addrs[1])
	node := exec.Command("sheep", "daemon", dir, "--secure", "--listen", addrs[0], "--gossip-port", gossip, "--nbd", "off", "--nvme", addrs[2])
	if err := node.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		node.Process.Kill()
		node.Wait()
	})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	err := eventually(ctx, 50*time.Millisecond, func() (bool, error) {
		out, _, _ := runLine(t, "cluster info --json -a "+addrs[0])
		return strings.Contains(out, "unformatted"), nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return addrs[0], addrs[3]
}

func TestEveryCommandHasAJSONRow(t *testing.T) {
	app, have := new(shell).app("sheep"), map[string]bool{}
	for _, row := range jsonRows {
		have[cmdline.Parse(app, strings.Fields(row.line)).Path] = true
	}
	var walk func(path string, cmd *command)
	walk = func(path string, cmd *command) {
		if len(cmd.Below) == 0 && !cmd.Hidden && !have[path] {
			t.Errorf("jsonRows lacks `sheep %s`", path)
		}
		for _, below := range cmd.Below {
			if !cmd.Hidden {
				walk(cmdline.Join(path, below.Name), below)
			}
		}
	}
	walk("", cmdline.Parse(app, nil).Command)
}

func TestJSON(t *testing.T) {
	nobody := startNode(t)
	for _, row := range jsonRows {
		stdout, stderr, exit := runLine(t, strings.ReplaceAll(row.line, "NOBODY", nobody)+" --json")
		var compact bytes.Buffer
		var failure manage.Error
		malformed := json.Compact(&compact, []byte(stdout)) != nil && stdout != ""
		if exit != exitOK {
			json.Unmarshal(compact.Bytes(), &failure)
		}
		told := row.fails == "" || failure.Text != "" && strings.Contains(stderr, failure.Text)
		if (exit == exitOK) != (row.fails == "") || failure.Code != row.fails || !told || malformed != row.plain || !strings.Contains(compact.String(), row.makes) {
			t.Errorf("%+v: exit %d, stdout %.300q, stderr %.300q", row, exit, compact.String(), stderr)
		}
	}
	for _, line := range []string{"vdi read none", "vdi export none -", "vdi export none /dev/stdout", "vdi backup none:one", "disk export none vm -"} {
		if stdout, _, exit := runLine(t, line+" --json"); exit == exitOK || stdout != "" {
			t.Errorf("%s: exit %d, and its reader gets %q as data", line, exit, stdout)
		}
	}
}

func TestCommandsAgreeAboutPatterns(t *testing.T) {
	startNode(t)
	all := []string{"web-1", "web-2", "web-10", "db"}
	setup := []string{"cluster format -c 1 --pgs 2", "cluster wait --healthy"}
	for _, name := range all {
		setup = append(setup, "vdi create "+name+" 1M", "vdi snapshot -s old "+name, "vdi delete -f -s old "+name, "nvme grant "+name+" "+jsonHost)
	}
	for _, line := range setup {
		if _, stderr, exit := runLine(t, line); exit != exitOK {
			t.Fatalf("%s: %s", line, stderr)
		}
	}
	selected := map[string]string{"web-*": "web-1 web-2 web-10", "web-?": "web-1 web-2", "web-[2-9]": "web-2", "db": "db", "none-*": ""}
	for _, c := range []struct {
		line string
		none int // the exit code if nothing matches
	}{
		{"vdi list %s", exitOK},
		{"vdi list --trash %s", exitOK},
		{"nvme list %s", exitOK},
		{"access log --kind change --vdi %s", exitOK}, // before a run's snapshot names several VDIs
		{"backup run backups %s", exitMissing},
		{"backup list backups %s", exitMissing},
		{"backup restore backups %s --all --dry-run", exitMissing},
	} {
		line, none := c.line, c.none
		for pattern, want := range selected {
			stdout, stderr, exit := runLine(t, fmt.Sprintf(line, pattern)+" --json")
			got := slices.DeleteFunc(slices.Clone(all), func(name string) bool { return !strings.Contains(stdout, `"`+name+`"`) })
			if want == "" && exit != none || want != "" && exit != exitOK || strings.Join(got, " ") != want {
				t.Errorf(line+": exit %d, selected %v: %s", pattern, exit, got, stderr)
			}
		}
	}
	for line, want := range map[string]string{
		"backup check backups web-?": "of 2 VDIs", "vdi top web-*": "no requests", "vdi fill web-*": "Source", "vdi lock list web-*": "Client",
		"vdi delete -f web-*": "takes no pattern", "vdi snapshot web-*": "takes no pattern", "vdi check web-*": "takes no pattern",
		"vdi rollback -f -s old web-*": "takes no pattern", "vdi set web-* iops=100": "takes no pattern",
	} {
		if stdout, stderr, _ := runLine(t, line); !strings.Contains(stdout+stderr, want) {
			t.Errorf("%s: %s%s", line, stdout, stderr)
		}
	}
}

func TestACloneIsPrintedWhileANodeDoesNotAnswer(t *testing.T) {
	w := startWays(t)
	node := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: w.addr})
	front := httptest.NewServer(http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/usage" {
			http.Error(out, "get the usage of node3: connection refused", http.StatusInternalServerError)
			return
		}
		node.ServeHTTP(out, r)
	}))
	defer front.Close()
	stdout, stderr, exit := runLine(t, "vdi clone vm:one web --json -a "+front.Listener.Addr().String())
	if exit != exitOK || !strings.Contains(stdout, `"name": "web"`) || !strings.Contains(stderr, "shown as 0") {
		t.Errorf("exit %d, stdout %q, stderr %q", exit, stdout, stderr)
	}
}

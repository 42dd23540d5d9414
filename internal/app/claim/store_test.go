package claim

import (
	"bytes"
	"encoding/json"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
)

// recordOf06 is a file as release 0.6 writes it.
const recordOf06 = `{"version":1,"guest":{"boot":"b","pid":7,"start":9,"label":"qemu 7 on a"},"export":"","cluster":"c","index":5,` +
	`"name":"vm","identity":3,"disk":3,"gen":2,"clients":["x"],"target":"vm","server":{"boot":"b","pid":6,"start":8},"info":{"Name":"vm","Size":4096}}`

func TestDirKeepsRecords(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "vm.sock")
	d, err := Beside(socket)
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	r, err := parseRecord([]byte(recordOf06))
	if err != nil || r.Gen != 2 || r.Guest.PID != 7 || r.Info.Size != 4096 || d.Save(r) != nil {
		t.Fatalf("%+v: %v", r, err)
	}
	newer := filepath.Join(socket+".claims", "newer.json")
	os.WriteFile(newer, []byte(`{"version":2}`), 0o600)
	os.WriteFile(filepath.Join(socket+".claims", "torn.json"), []byte(`{"vers`), 0o600)
	if list, err := d.Load(); !reflect.DeepEqual(list, []Record{r}) || err == nil || !strings.Contains(err.Error(), "newer release") {
		t.Errorf("loaded %+v: %v", list, err)
	}
	os.Remove(newer)
	d.Remove(r)
	if left, _ := os.ReadDir(filepath.Dir(socket)); len(left) > 0 {
		t.Errorf("left: %v", left)
	}
}

func TestG1ProcessesAreToldApart(t *testing.T) {
	l, err := net.Listen("unix", filepath.Join(t.TempDir(), "s"))
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	c, err := net.Dial("unix", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	var host Processes
	g, ok := host.Behind(c)
	if !ok || g.Process != host.Self() || !host.Lives(g.Process) {
		t.Fatalf("this process is %+v", g)
	}
	child := exec.Command("sleep", "60")
	if err := child.Start(); err != nil {
		t.Fatal(err)
	}
	ended, _, _ := findProcess(child.Process.Pid)
	child.Process.Kill()
	child.Wait()
	for _, p := range []Process{ended, {"another", g.PID, g.Start}, {g.Boot, g.PID, g.Start + 1}} {
		if host.Lives(p) {
			t.Errorf("%+v lives", p)
		}
	}
}

// A server has a PID namespace of its own, but the host's /proc, in which its number is another's.
func TestG1ServerInAPIDNamespaceEnds(t *testing.T) {
	var host Processes
	if os.Getenv("CLAIM_TEST_SERVER") != "" {
		json.NewEncoder(os.Stdout).Encode(host.Self())
		return
	}
	if out, err := exec.Command("unshare", "-pf", "true").CombinedOutput(); err != nil {
		t.Skipf("needs a PID namespace: %v: %s", err, out)
	}
	server := exec.Command("unshare", "-pf", os.Args[0], "-test.run", t.Name())
	server.Env = append(os.Environ(), "CLAIM_TEST_SERVER=1")
	out, err := server.Output()
	var p Process
	if err != nil || json.NewDecoder(bytes.NewReader(out)).Decode(&p) != nil {
		t.Fatalf("the server printed %q: %v", out, err)
	}
	if p.PID == 0 || host.Lives(p) {
		t.Errorf("the server has ended, but it called itself %+v", p)
	}
}

func FuzzParsers(f *testing.F) {
	for _, seed := range []string{recordOf06, "7 (a) b) S 1 7 7 0 -1 4194560 0 0 0 0 0 0 0 0 20 0 1 0 99 0", ")(", ""} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if r, err := parseRecord([]byte(text)); err == nil && r.Version != recordVersion {
			t.Errorf("accepted %+v", r)
		}
		if name, _, _ := parseStat(text); strings.ContainsAny(name, "\n\x1b") {
			t.Errorf("the name is %q", name)
		}
	})
}

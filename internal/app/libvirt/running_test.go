package libvirt

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
)

// libvirt kills a running guest whose hook fails at reconnect.
func TestBrokenSheepFailsOnlyItsOwnSteps(t *testing.T) {
	broken, good := t.TempDir(), t.TempDir()
	if err := errors.Join(os.Symlink("/bin/false", broken+"/sheep"), os.Symlink("/bin/true", good+"/sheep")); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"bash", "grep", "realpath"} { // no installed sheep is in PATH
		program, err := exec.LookPath(name)
		if err = errors.Join(err, os.Symlink(program, broken+"/"+name)); err != nil {
			t.Fatal(err)
		}
	}
	call := func(path, name, definition string, fails bool) {
		cmd := exec.Command("../../../integrations/libvirt/qemu", strings.Fields("vm "+name)...)
		cmd.Env, cmd.Stdin = []string{"PATH=" + path}, strings.NewReader(definition)
		if out, err := cmd.CombinedOutput(); (err != nil) != fails {
			t.Errorf("%s of %s with %s: %v: %s", name, definition, path, err, out)
		}
	}
	fails := map[string]bool{"reconnect begin": false, "await cluster": true}
	for name := range steps {
		fails[name] = true
	}
	for name, want := range fails {
		call(broken, name, domain, want)
		call(broken+":"+good, name, domain, false)
		call(broken, name, strings.Replace(domain, "sheep-nbd", "other", 1), name == "await cluster")
	}
}

func TestHotPlugTakesTheServerAlong(t *testing.T) {
	run(t, "to another guest", func(t *testing.T, r *rig) {
		r.do("prepare begin", "started begin")
		r.write(runningDir+"/other.xml", "<domstatus>"+domain+"</domstatus>")
		if r.check(r.hook.Do(r.Ctx, "vm", "release end", strings.NewReader("<domain/>"))); !r.active[unit] {
			t.Error("the other guest has lost its server")
		}
		r.check(r.hook.Do(r.Ctx, "other", "release end", strings.NewReader(domain)))
		r.nothingIsLeft()
	})
}

func TestG11NoMigrationWhileAFencedGuestRuns(t *testing.T) {
	run(t, "beside its successor", func(t *testing.T, r *rig) {
		defer r.open("there", true)()
		shown, err := r.Program("server").Client.Open(r.Ctx, "vm", "", client.OpenOptions{ReadOnly: true, Guest: "qemu 9 on old (fenced)"})
		r.check(err)
		r.do("migrate begin")
		if err := r.try("prepare begin"); err == nil || !strings.Contains(err.Error(), "qemu 9 on old has lost VDI vm") {
			t.Errorf("the migration begins with %v", err)
		}
		r.do("release end")
		r.nothingIsLeft()
		r.check(shown.Close(r.Ctx))
		r.Pass(time.Second)
		if r.do("migrate begin", "prepare begin"); r.vm().Handover == nil {
			t.Error("the successor cannot migrate")
		}
	})
}

package main

import (
	"cmp"
	"regexp"
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/tier"
)

// Without the address, the pasted unlock would take a VDI of the default cluster from its guest.
func TestAdvisedUnlockGoesToTheSameCluster(t *testing.T) {
	tier.Slow(t)
	w := startWays(t)
	sheep := func(line string) (int, string) {
		var out strings.Builder
		return run(t.Context(), strings.Fields(line), strings.NewReader(""), &out, &out), out.String()
	}
	if code, said := sheep("sheep vdi snapshot vm kept -s both -a " + w.addr); code != 0 {
		t.Fatal(said)
	}
	advice := regexp.MustCompile("`(sheep vdi lock [^`]*unlock [^`]*)`")
	for _, command := range []string{"rollback vm -s one", "rollback vm kept -s both", "delete vm"} {
		open := &state.OpenSess{Name: "vm", Client: command, Holder: state.Member{Node: state.NoNode}, Guest: "qemu 7"}
		if r, err := w.node.Propose(t.Context(), &state.Command{OpenSess: open}); cmp.Or(err, r.Err()) != nil {
			t.Fatal(err, r.Err())
		}
		_, refusal := sheep("sheep vdi " + command + " -f -a " + w.addr)
		unlock := advice.FindStringSubmatch(refusal)
		if unlock == nil || !strings.Contains(unlock[1], "-a "+w.addr) {
			t.Fatalf("%s says: %s", command, refusal)
		}
		if code, said := sheep(unlock[1] + " -f"); code != 0 {
			t.Fatalf("%s says: %s", unlock[1], said)
		}
	}
}

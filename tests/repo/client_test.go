package repo

import (
	"bytes"
	"os/exec"
	"testing"
)

// A program that only manages a cluster must not link the server's libraries.
func TestGoClientIsLight(t *testing.T) {
	out, err := exec.Command("go", "list", "-deps", module+"cluster/manage").Output()
	if err != nil {
		t.Fatal(err)
	}
	for _, heavy := range []string{"prometheus", "protobuf", "swaggest", "hashicorp"} {
		if bytes.Contains(out, []byte(heavy)) {
			t.Errorf("cluster/manage links %s", heavy)
		}
	}
}

// sheep-nbd runs on every hypervisor, and must not link the storage node or its HTTP server.
func TestSheepNBDDoesNotLinkTheNode(t *testing.T) {
	out, err := exec.Command("go", "list", "-deps", module+"cmd/sheep-nbd").Output()
	if err != nil {
		t.Fatal(err)
	}
	for _, heavy := range []string{module + "cluster/node\n", module + "cluster/replica\n", module + "cluster/admin\n",
		"prometheus", "protobuf", "swaggest", "memberlist"} {
		if bytes.Contains(out, []byte(heavy)) {
			t.Errorf("sheep-nbd links %s", heavy)
		}
	}
}

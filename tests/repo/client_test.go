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

package main

import (
	"bytes"
	"io"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"testing"
)

// meddler is an output that calls event before its first write.
type meddler struct {
	io.Writer
	event func()
}

func (m meddler) Write(b []byte) (int, error) {
	m.event()
	return m.Writer.Write(b)
}

// TestCustomerLeaves deletes a tenant with its VDI while a command is at work.
func TestCustomerLeaves(t *testing.T) {
	startNode(t)
	must := func(lines ...string) {
		for _, line := range lines {
			if _, stderr, exit := runLine(t, line); exit != exitOK {
				t.Errorf("%s: %s", line, stderr)
			}
		}
	}
	data := make([]byte, 12<<20)
	rand.NewChaCha8([32]byte{}).Read(data)
	if err := os.WriteFile("data.raw", data, 0o600); err != nil {
		t.Fatal(err)
	}
	must("cluster format -c 1 --pgs 2", "cluster wait --healthy", "vdi create a 1M", "backup run backups")
	for line, want := range map[string]string{
		"backup run backups":    "z.vm: skipped, because it was deleted during the run\n1 of 1 VDIs",
		"vdi export z.vm -":     string(data),
		"vdi export z.vm:one -": string(data),
		"vdi backup z.vm:one":   string(data[len(data)-512:]),
	} {
		must("tenant create z --size 12M --vdis 1 --snapshots 1", "vdi import data.raw z.vm", "vdi snapshot z.vm -s one")
		leave := sync.OnceFunc(func() { must("vdi delete z.vm --with-snapshots --purge -f", "tenant delete z") })
		var out, errs bytes.Buffer
		exit := run(t.Context(), strings.Fields("sheep "+line), strings.NewReader(""), meddler{&out, leave}, &errs)
		if exit != exitOK || !strings.Contains(out.String(), want) {
			t.Errorf("%s: exit %d, stdout %.200q, stderr %q", line, exit, &out, &errs)
		}
	}
	must("backup list backups --late 1h", "backup check backups")
	if stdout, _, _ := runLine(t, "status --all"); strings.Contains(stdout, "backup-") || strings.Contains(stdout, "quota-") {
		t.Errorf("the status is:\n%s", stdout)
	}
}

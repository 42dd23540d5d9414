package consensus

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// TestReplaceCanBeRepeated: however often a crash repeats Replace, the old directory is kept as it
// was, and the new one holds only the first snapshot.
func TestReplaceCanBeRepeated(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "raft")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, LogName), []byte("the old log"), 0o600); err != nil {
		t.Fatal(err)
	}
	first := state.New()
	first.Index = 1<<32 + 7
	encoded, err := state.EncodeMap(first)
	if err != nil {
		t.Fatal(err)
	}
	r := Replacement{Dir: dir, Keep: dir + ".before-x", Map: encoded, End: state.LogEnd{Term: 9, Index: first.Index}, UUID: "a", Addr: "host:1"}
	for _, crash := range []func() error{
		func() error { return nil },
		func() error { return nil },
		func() error { return os.Truncate(filepath.Join(dir, LogName), 100) },
		func() error { return os.RemoveAll(dir) },
	} {
		if err := crash(); err != nil {
			t.Fatal(err)
		}
		if err := Replace(r); err != nil {
			t.Fatal(err)
		}
		s, err := Read(dir)
		if err != nil || s.Map.Index != first.Index || s.CurrentTerm != 9 || s.Snapshots != 1 || len(s.Servers) != 1 || !s.Servers[0].Voter {
			t.Fatalf("%+v, %v", s, err)
		}
		if b, err := os.ReadFile(filepath.Join(r.Keep, LogName)); string(b) != "the old log" {
			t.Fatalf("the old log is %q (%v)", b, err)
		}
	}
}

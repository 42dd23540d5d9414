package crypt

import (
	"os"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// TestKeysAsSaved: a VDI opens with its key however an editor saved that, then or now.
func TestKeysAsSaved(t *testing.T) {
	t.Chdir(t.TempDir())
	const key = "kWk1Yx5mJ0y0r9mS+Jx1c0b1v7Zr3m0q8uXo5n2b4hE="
	wide := "\xff\xfe"
	for _, c := range key + "\r\n" {
		wide += string(c) + "\x00"
	}
	forms := []string{key, key + "\n", key + " \n", "\xef\xbb\xbf" + key + "\r\n", wide}
	for _, then := range forms {
		v := &state.VDI{Encryption: must(ParseKey([]byte(then))).Wrap(NewDataKey())}
		for _, now := range append(forms, "\n\t"+key+"  \n\n", "export SHEEP_KEY='"+key+"'\n") {
			says(t, os.WriteFile("key", []byte(now), 0o600), "")
			for _, source := range []Source{{Path: "key"}, {Path: "."}, {Command: "cat key"}} {
				if k, _, err := source.Find(t.Context(), v); err != nil || k.String() != v.Encryption.Key {
					t.Fatalf("made with %q, opened with %q: %v", then, now, err)
				}
			}
		}
		says(t, os.WriteFile("key", []byte("x"+key), 0o600), "")
		_, _, err := Source{Path: "key"}.Find(t.Context(), v)
		says(t, err, "wrong key")
	}
}

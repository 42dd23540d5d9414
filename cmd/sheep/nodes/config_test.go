package nodes

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// No source has a valid token, so the error says which one was read.
func TestTokenOfTheMachine(t *testing.T) {
	defer func(was []string) { files = was }(files)
	files = []string{filepath.Join(t.TempDir(), "sheep.conf")}
	if err := os.WriteFile(files[0], []byte("SHEEP_ADDRESS=a\nSHEEP_TOKEN_FILE=machine\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("SHEEP_TOKEN", "")
	t.Setenv("SHEEP_TOKEN_FILE", "")
	if token, err := Token(); token != nil || err != nil {
		t.Errorf("an empty SHEEP_TOKEN_FILE does not hide the machine's token: %v", err)
	}
	for _, c := range []struct{ variable, value, want string }{
		{"SHEEP_TOKEN", "", "open machine:"},
		{"SHEEP_TOKEN_FILE", "mine", "open mine:"},
		{"SHEEP_TOKEN", "x", "SHEEP_TOKEN:"},
	} {
		os.Unsetenv("SHEEP_TOKEN_FILE")
		t.Setenv(c.variable, c.value)
		if _, err := Token(); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s=%s: got %v, want %q", c.variable, c.value, err, c.want)
		}
	}
}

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

func TestFilesAsEditorsSaveThem(t *testing.T) {
	defer func(was []string) { files = was }(files)
	files = []string{filepath.Join(t.TempDir(), "sheep.conf")}
	token := "sheepuser1." + strings.Repeat("a", 64) + "." + strings.Repeat("1", 64) + ".ann"
	for name, save := range map[string]func(line string) string{
		"byte-order mark": func(line string) string { return "\ufeff" + line + "\r\n" },
		"comments":        func(line string) string { return "# for host1\n" + line + " # until May\n" },
		"export":          func(line string) string { return "export " + line + " \n" },
		"UTF-16": func(line string) string {
			return "\xff\xfe" + strings.Join(strings.Split(line+"\r\n", ""), "\x00") + "\x00"
		},
	} {
		os.WriteFile(files[0], []byte(save("SHEEP_ADDRESS=10.0.0.9")), 0o600)
		if got := Configured().Own; got != "10.0.0.9" {
			t.Errorf("%s: the address is %q", name, got)
		}
		os.WriteFile(files[0], []byte(save("SHEEP_TOKEN="+token)), 0o600)
		if got, err := ReadToken(files[0]); err != nil || got.Text() != token {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestListenSubnetNamesThisMachine(t *testing.T) {
	if c := parseConfig("SHEEP_OPTIONS=--listen 127.0.0.0/8:7001 --peer-listen 10.1.0.0/24\n"); c.Own != "127.0.0.1:7001" {
		t.Errorf("the node is at %q", c.Own)
	}
}

func TestCommentsAreNoPartOfValues(t *testing.T) {
	c := parseConfig("SHEEP_ADDRESS=a,b # c, later\nSHEEP_ZONE=rack #1\t#left\nSHEEP_TOKEN_FILE='/a #b' # mine\n")
	if want := (Config{Own: "a,b", Zone: "rack #1", TokenFile: "/a #b"}); c != want {
		t.Errorf("got %+v", c)
	}
	for name, want := range map[string]string{"SHEEP_ADDRESS": "a", "SHEEP_ARCHIVE_KEY_FILE": "a", "AWS_ENDPOINT_URL": "a",
		"SHEEP_KEY_COMMAND": "a # b", "AWS_SECRET_ACCESS_KEY": "a # b"} {
		t.Setenv(name, "a # b")
		if DropComments(); os.Getenv(name) != want {
			t.Errorf("%s is %q", name, os.Getenv(name))
		}
	}
}

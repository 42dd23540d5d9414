package crypt

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// says checks that an error holds a text; "": that there is none.
func says(t *testing.T, err error, text string) {
	t.Helper()
	if got := fmt.Sprint(err); (err == nil) != (text == "") || !strings.Contains(got, text) || strings.Contains(got, frozenKey) {
		t.Errorf("%v; want %q", err, text)
	}
}

func TestSources(t *testing.T) {
	t.Chdir(t.TempDir())
	says(t, os.Mkdir("others", 0o700), "")
	for name, text := range map[string]string{"sheep-key.vm": frozenKey + "\r\n", "password": "secret", "others/key": frozenKey, "others/wrong": frozenKey + "!"} {
		says(t, os.WriteFile(name, []byte(text), 0o600), "")
	}
	v := frozenVDI()
	for source, want := range map[Source]string{
		{Path: "sheep-key.vm"}: "",
		{Path: "."}:            "",
		{Credentials: "."}:     "",
		{Command: `test $SHEEP_KEY_FINGERPRINT = ` + v.Encryption.Key + ` && cat "sheep-key.$SHEEP_VDI"`}: "",

		{}:                      "no key was given",
		{Path: "missing"}:       "no such file",
		{Path: "password"}:      "32 to 8192 random bytes",
		{Path: "/dev/zero"}:     "32 to 8192 random bytes",
		{Path: "others/wrong"}:  "wrong key: others/wrong gives key",
		{Credentials: "others"}: "none of the 0 keys",
		{Command: "true"}:       "printed 0 bytes",
		{Command: "yes"}:        "the key command failed",

		{Command: "echo " + frozenKey + "; exit 3"}: "exit status 3",
	} {
		_, err := source.Unlock(t.Context(), v)
		says(t, err, want)
		if cipher, err := source.Unlock(t.Context(), new(state.VDI)); cipher != nil || err != nil {
			t.Errorf("a plain disk gets cipher %v, error %v", cipher, err)
		}
	}
	_, err := Source{Path: "others"}.Key(t.Context(), "vm")
	says(t, err, "holds 2 keys")
	_, err = Source{Command: "head -c 32 /dev/urandom"}.Key(t.Context(), "vm")
	says(t, err, "a different key each time")
	v.Encryption.Cipher = "later"
	_, err = Source{Path: "."}.Unlock(t.Context(), v)
	says(t, err, "newer release")

	if must(unix.PrctlRetInt(unix.PR_GET_DUMPABLE, 0, 0, 0, 0)) != 0 {
		t.Error("the process has read keys, and may dump core")
	}
}

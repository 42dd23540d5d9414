package hostdir

import (
	"os"
	"path/filepath"
	"testing"
)

func write(t *testing.T, name, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestNoNodeBeginsWhereADriveIsMissing(t *testing.T) {
	d, data := Dir(t.TempDir()), filepath.Join(t.TempDir(), "data")
	if err := d.CheckDrive(data); err != nil {
		t.Errorf("a new machine: %v", err)
	}
	write(t, d.file(driveName), data+"\n")
	if d.CheckDrive(data) == nil {
		t.Error("the drive is missing, but the node may start")
	}
	if err := d.CheckDrive(data + "2"); err != nil {
		t.Errorf("another directory: %v", err)
	}
	write(t, filepath.Join(data, "epoch/node.json"), "{}")
	if err := d.CheckDrive(data); err != nil {
		t.Errorf("the node was copied to the system disk: %v", err)
	}
}

func TestOnlyTheKnownFormatIsRead(t *testing.T) {
	d := Dir(t.TempDir())
	for text, valid := range map[string]bool{`{"format":1,"cert":"YQ=="}`: true, `{"format":2,"cert":"YQ=="}`: false, `{"format":1,`: false, "": false} {
		write(t, d.file(credentialsName), text)
		if c := d.Credentials(); (c != nil) != valid || valid && string(c.Cert) != "a" {
			t.Errorf("%s: got %+v", text, c)
		}
	}
}

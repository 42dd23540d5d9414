package bind

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// MakeSocketDir creates the directory of a unix socket, with its parents. All users may enter the
// directories that it creates, whatever the umask is: the socket's own mode says who may connect.
func MakeSocketDir(dir string) error {
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) || dir == filepath.Dir(dir) {
		return err
	}
	if err := MakeSocketDir(filepath.Dir(dir)); err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o755); errors.Is(err, fs.ErrExist) {
		return nil // another server was faster
	} else if err != nil {
		return err
	}
	st, err := os.Stat(dir)
	if err != nil || st.Mode().Perm() == 0o755 {
		return err
	}
	return os.Chmod(dir, st.Mode()|0o755) // with an inherited setgid bit
}

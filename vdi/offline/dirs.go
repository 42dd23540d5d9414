package offline

import (
	"errors"
	"os"
	"strings"
)

// ParseDirs turns command line arguments into directories of the operating system. An argument may
// list several with commas, as for `sheep daemon`, unless it is itself the name of a directory.
func ParseDirs(args ...string) (dirs []Dir, err error) {
	for _, arg := range args {
		paths := strings.Split(arg, ",")
		if st, err := os.Stat(arg); err == nil && st.IsDir() {
			paths = []string{arg}
		}
		for _, path := range paths {
			if path == "" {
				return nil, errors.New("the name of a directory is empty")
			}
			dirs = append(dirs, Dir{Path: path})
		}
	}
	return dirs, nil
}

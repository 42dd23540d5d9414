package setup

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/internal/durable"
	"github.com/sheepdog-go/sheepdog/internal/mounttable"
)

const fstabFile = "/etc/fstab"

// fstab is the text of that file.
type fstab string

func readFstab() (fstab, error) {
	text, err := readOptional(fstabFile)
	return fstab(text), err
}

// entries yields the source and the directory of each line.
func (t fstab) entries(yield func(source, dir string) bool) {
	mounttable.Fstab(string(t))(yield)
}

// source is what is mounted at a directory; "": nothing.
func (t fstab) source(dir string) string {
	for source, at := range t.entries {
		if at == dir {
			return source
		}
	}
	return ""
}

// with adds a line. With nofail, the machine boots without the drive. A further drive is ordered
// before the node, which would otherwise take it for missing; sheep.service requires the first.
// During a shutdown it must also stay mounted for as long as a crashed node is restarted.
func (t fstab) with(uuid, dir, kind string) fstab {
	options := "defaults,nofail"
	if dir != dataDir {
		options += ",x-systemd.before=sheep.service,x-systemd.before=sheep-revive.service"
	}
	return fstab(fmt.Sprintf("%sUUID=%s %s %s %s 0 2\n", terminated(string(t)), uuid, escape(dir), kind, options))
}

func terminated(text string) string {
	if text != "" && !strings.HasSuffix(text, "\n") {
		text += "\n"
	}
	return text
}

// fstab has these characters in octal.
var escape = strings.NewReplacer(" ", `\040`, "\t", `\011`, "\n", `\012`, `\`, `\134`).Replace

// replaceFile keeps the file's mode, and a symbolic link to it.
func replaceFile(name, text string) error {
	mode := fs.FileMode(0o644)
	if st, err := os.Stat(name); err == nil {
		mode = st.Mode().Perm()
	}
	target, _ := filepath.EvalSymlinks(name)
	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		return err
	}
	if err := durable.WriteFile(cmp.Or(target, name), []byte(text), mode); err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}
	return nil
}

func deviceNumber(dev uint64) string {
	return strconv.Itoa(int(unix.Major(dev))) + ":" + strconv.Itoa(int(unix.Minor(dev)))
}

// mountPoints are the directories at which the file system on a device is mounted.
func mountPoints(dev uint64) (dirs []string, err error) {
	mounts, err := mounttable.Read()
	for _, m := range mounts {
		if unix.Mkdev(uint32(m.Major), uint32(m.Minor)) == dev {
			dirs = append(dirs, m.Mountpoint)
		}
	}
	return dirs, err
}

// isMountPoint reports whether a directory is on another file system than its parent.
func isMountPoint(dir string) bool {
	var st, parent syscall.Stat_t
	return syscall.Stat(dir, &st) == nil && syscall.Stat(filepath.Dir(dir), &parent) == nil && st.Dev != parent.Dev
}

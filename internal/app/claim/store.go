package claim

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/nbd"
)

// recordVersion is that of a Record's JSON. A change that older programs must not ignore needs a
// new one.
const recordVersion = 1

// Record is what a server's successor needs to know of a claim (G3).
type Record struct {
	Version int    `json:"version"`
	Guest   Guest  `json:"guest"`
	Export  string `json:"export"` // the name that the guest asks for; "": the server's only one
	Terms

	Target string         `json:"target,omitempty"` // Config.Target
	Server Process        `json:"server"`           // that has kept it last
	Info   nbd.ExportInfo `json:"info"`             // for a handshake without the cluster
	Wrote  time.Time      `json:"wrote,omitzero"`   // its first change, or its arrival as a writer
	Lost   string         `json:"lost,omitempty"`   // why its requests fail; "": they do not

	Refused   bool `json:"refused,omitempty"`   // another writer has held up its last change
	Second    bool `json:"second,omitempty"`    // it has booted beside another client, and changed nothing
	Overtaken bool `json:"overtaken,omitempty"` // the VDI was changed after either of these

	// Plugging is the server's address, for as long as libvirt may yet list the disk as read-only.
	Plugging string `json:"plugging,omitempty"`
	Declared bool   `json:"declared,omitempty"` // its platform has declared the disk read-only
	// Restricted says that the client could not have written the VDI anyway, so it does not pin it.
	Restricted bool `json:"restricted,omitempty"`
}

// Store keeps records for as long as the machine runs. A guest has one for each export.
type Store interface {
	// Load returns all records that it can read, also beside an error.
	Load() ([]Record, error)
	// Save replaces a record completely or not at all.
	Save(Record) error
	Remove(Record) error
}

// Dir is a Store with one file for each record. The directory exists only while there are any.
// Nothing is synced, since no guest outlives the boot.
type Dir struct {
	parent *os.Root // held open, because the root file system may be switched
	name   string
}

// Beside returns the Store of a socket or a device's lock: PATH.claims. Close it.
func Beside(file string) (*Dir, error) {
	parent, err := os.OpenRoot(filepath.Dir(file))
	if err != nil {
		return nil, err
	}
	return &Dir{parent, filepath.Base(file) + ".claims"}, nil
}

// Close leaves the files in place.
func (d *Dir) Close() error { return d.parent.Close() }

// Clear removes all records.
func (d *Dir) Clear() error { return d.parent.RemoveAll(d.name) }

// check refuses a directory that another user could have filled.
func (d *Dir) check() error {
	info, err := d.parent.Lstat(d.name)
	if err != nil {
		return err
	}
	if owner := int(info.Sys().(*syscall.Stat_t).Uid); !info.IsDir() || owner != os.Geteuid() {
		return fmt.Errorf("%s is not a directory of user %d", filepath.Join(d.parent.Name(), d.name), os.Geteuid())
	}
	return nil
}

func (d *Dir) file(r Record) string {
	sum := sha256.Sum256([]byte(r.Export))
	return path.Join(d.name, fmt.Sprintf("%d-%d-%x.json", r.Guest.PID, r.Guest.Start, sum[:8]))
}

// Load implements Store.
func (d *Dir) Load() (list []Record, err error) {
	if err := d.check(); errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	entries, err := fs.ReadDir(d.parent.FS(), d.name)
	for _, e := range entries {
		name := path.Join(d.name, e.Name())
		b, failed := d.parent.ReadFile(name)
		if failed == nil && (!strings.HasSuffix(name, ".json") || !json.Valid(b)) {
			d.parent.Remove(name) // left by a kill, a power cut, or the hook of release 0.7
			continue
		}
		var r Record
		if failed == nil {
			r, failed = parseRecord(b)
		}
		if failed != nil {
			err = errors.Join(err, fmt.Errorf("%s: %w", filepath.Join(d.parent.Name(), name), failed))
			continue
		}
		list = append(list, r)
	}
	return list, err
}

func parseRecord(b []byte) (r Record, err error) {
	if err = json.Unmarshal(b, &r); r.Version > recordVersion {
		err = fmt.Errorf("it has version %d, which needs a newer release", r.Version)
	} else if err == nil && (r.Version < 1 || r.Name == "") {
		err = errors.New("it is not a claim")
	}
	return r, err
}

// Save implements Store.
func (d *Dir) Save(r Record) error {
	b, err := json.Marshal(r)
	if err != nil {
		return err
	}
	if err := d.parent.Mkdir(d.name, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	if err := d.check(); err != nil {
		return err
	}
	name := d.file(r)
	if err := d.parent.WriteFile(name+".new", b, 0o600); err != nil {
		return err
	}
	return d.parent.Rename(name+".new", name)
}

// Remove implements Store.
func (d *Dir) Remove(r Record) error {
	if err := d.parent.Remove(d.file(r)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	d.parent.Remove(d.name) // only if it is empty
	return nil
}

// Package hostdir keeps what a machine must know about its node while the node's drive is missing.
// The files lie on the system disk, in a directory that only root can read:
//
//	credentials.json  root's credentials and the list of nodes, so that guests can still start
//	drive             the node's first directory, if that is not on the root file system
//
// The node writes both again whenever it runs, so losing them does no harm.
package hostdir

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/nodedir"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/internal/durable"
)

// Dir is such a directory.
type Dir string

const (
	Default Dir = "/var/lib/sheepdog-host" // sheep.service creates it
	None    Dir = ""                       // nothing is recorded or checked
)

const (
	credentialsName = "credentials.json"
	driveName       = "drive"

	// credentialsFormat is the version of credentials.json. A program ignores any other one.
	credentialsFormat = 1

	// refreshEvery is how often a running node compares its credentials with the saved ones.
	refreshEvery = 2 * time.Second
)

type savedCredentials struct {
	Format int `json:"format"`
	trust.Credentials
}

func (d Dir) file(name string) string { return filepath.Join(string(d), name) }

// CredentialsFile is where Credentials reads them.
func (d Dir) CredentialsFile() string { return d.file(credentialsName) }

// Credentials returns nil if there are none, or if the user may not read them.
func (d Dir) Credentials() *trust.Credentials {
	var saved savedCredentials
	b, err := os.ReadFile(d.file(credentialsName))
	if err != nil || json.Unmarshal(b, &saved) != nil || saved.Format != credentialsFormat {
		return nil
	}
	return &saved.Credentials
}

// HasNode reports whether a node has left its records here.
func (d Dir) HasNode() bool {
	records, _ := os.ReadDir(string(d))
	return len(records) > 0
}

// CheckDrive refuses to create a new node on the root file system, in a directory where the
// machine's node had a drive of its own. That drive is late or missing. This also covers drives
// that /etc/fstab does not name, such as a ZFS dataset.
func (d Dir) CheckDrive(dir string) error {
	if d == None {
		return nil
	}
	recorded, _ := os.ReadFile(d.file(driveName))
	_, err := os.Stat(filepath.Join(dir, nodedir.Epoch, nodedir.IdentityName))
	if strings.TrimSpace(string(recorded)) != dir || !errors.Is(err, fs.ErrNotExist) || !d.holds(dir) {
		return nil
	}
	return fmt.Errorf("the drive of %s is not mounted: mount it, or run `rm %s` to create a new node on the system disk",
		dir, d.file(driveName))
}

// holds reports whether a directory is, or would be created, on the root file system or on d's.
func (d Dir) holds(dir string) bool {
	dev := device(dir)
	return dev == device(string(d)) || dev == device("/")
}

func device(path string) uint64 {
	var st syscall.Stat_t
	for syscall.Stat(path, &st) != nil && path != filepath.Dir(path) {
		path = filepath.Dir(path)
	}
	return uint64(st.Dev)
}

// Node is a running node.
type Node interface {
	Cluster() string // "" until it belongs to one
	Trust() *trust.Member
}

// Keep records the node's first directory, and keeps the credentials up to date until stop is
// called. A failure is only logged, because the node itself needs neither.
func (d Dir) Keep(n Node, dir string, log *slog.Logger) (stop func()) {
	if d == None {
		return func() {}
	}
	k := &keeper{dir: d, node: n, first: dir, log: log}
	end, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		tick := time.NewTicker(refreshEvery)
		defer tick.Stop()
		for {
			k.refresh()
			select {
			case <-tick.C:
			case <-end:
				k.refresh()
				return
			}
		}
	}()
	return func() { close(end); <-ended }
}

type keeper struct {
	dir   Dir
	node  Node
	first string
	log   *slog.Logger

	saved  []byte // the node's own credentials at the last save, which change whenever root's must
	warned bool
}

func (k *keeper) refresh() {
	if k.node.Cluster() == "" { // the records of the node that this one replaces are still useful
		return
	}
	own, _ := json.Marshal(k.node.Trust().Credentials())
	if bytes.Equal(own, k.saved) {
		return
	}
	if err := errors.Join(k.saveDrive(), k.saveCredentials()); err == nil {
		k.saved, k.warned = own, false
	} else if !k.warned {
		k.warned = true
		k.log.Warn("cannot save root's credentials; guests of this machine may not start while its node is down", "err", err,
			"next", "check that the system disk is writable and not full")
	}
}

func (k *keeper) saveDrive() error {
	if k.dir.holds(k.first) {
		return k.dir.remove(driveName)
	}
	return durable.WriteFile(k.dir.file(driveName), []byte(k.first+"\n"), 0o600)
}

func (k *keeper) saveCredentials() error {
	c := k.node.Trust().RootCredentials()
	if c == nil {
		return k.dir.remove(credentialsName)
	}
	b, err := json.Marshal(savedCredentials{credentialsFormat, *c})
	if err != nil {
		return err
	}
	return durable.WriteFile(k.dir.file(credentialsName), b, 0o600)
}

func (d Dir) remove(name string) error {
	if err := os.Remove(d.file(name)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

package claim

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"
)

// An NBD client cannot say that it will write. Its platform can, with an empty file beside the
// claim's. The server looks for that file when another client arrives (G5).

const writerSuffix = ".writer"

// DeclareWriter tells the server of a socket that a process is the writer of an export, even before
// its first change. It does nothing if that process has no claim there.
func DeclareWriter(socket, export string, pid int) error {
	err := declareWriter(socket, export, pid)
	if err == nil || errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrExist) {
		return nil
	}
	return fmt.Errorf("declare process %d the writer at %s: %w", pid, socket, err)
}

func declareWriter(socket, export string, pid int) error {
	p, _, err := findProcess(pid)
	if err != nil {
		return err
	}
	d, err := Beside(socket)
	if err != nil {
		return err
	}
	defer d.Close()
	for _, export := range []string{export, ""} { // a server of one VDI records no name
		name := d.file(Record{Guest: Guest{Process: p}, Export: export})
		if _, err = d.parent.Lstat(name); err == nil {
			f, err := d.parent.OpenFile(name+writerSuffix, os.O_CREATE|os.O_EXCL, 0o600)
			if err != nil {
				return err
			}
			return f.Close()
		}
	}
	return err
}

// Declared implements Store.
func (d *Dir) Declared(r Record) bool {
	_, err := d.parent.Lstat(d.file(r) + writerSuffix)
	return err == nil
}

// writerAmong returns the NBD client that is the writer of the chosen claims' VDI, or "". It first
// takes up what their platform has declared. mu is held.
func (k *Keeper) writerAmong(chosen func(*claim) bool) (client string) {
	for _, c := range k.claims {
		if !chosen(c) {
			continue
		}
		if c.Wrote.IsZero() && k.store != nil && k.store.Declared(c.Record) {
			c.Wrote = time.Now().Round(0)
			k.save(c)
			k.reserve(c)
		}
		if k.writes(c) {
			client = c.client()
		}
	}
	return client
}

// client is the guest as nbd.Peer.Client names it.
func (c *claim) client() string { return fmt.Sprint("process ", c.Guest.PID) }

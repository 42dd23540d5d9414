package audit

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/sheepdog-go/sheepdog/internal/durable"
)

const (
	changesFile  = "changes.jsonl"
	usesFile     = "uses.jsonl"
	refusalsFile = "refusals.jsonl"
	older        = ".1" // ends the name of a pair's older file
)

func fileOf(e *Entry) string {
	switch {
	case e.Kind == Refusal:
		return refusalsFile
	case e.Kind == Change && e.Operator:
		return changesFile
	}
	return usesFile
}

// write appends entries to a file, and makes them durable.
func (l *Log) write(file string, list []Entry) error {
	if l.cfg.Dir == "" {
		return nil
	}
	path := filepath.Join(l.cfg.Dir, file)
	size, err := l.makeRoom(path)
	if err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_RDWR|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	var lines bytes.Buffer
	var last [1]byte
	if n, _ := f.ReadAt(last[:], size-1); n == 1 && last[0] != '\n' {
		lines.WriteByte('\n') // a crash has cut the last line short
	}
	for _, e := range list {
		lines.Write(encodeLine(&e))
	}
	l.files.Lock() // a reader would report half a line as damage
	_, err = f.Write(lines.Bytes())
	l.files.Unlock()
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil || size > 0 {
		return err
	}
	return errors.Join(durable.SyncDir(l.cfg.Dir), durable.SyncDir(filepath.Dir(l.cfg.Dir)))
}

// makeRoom moves a full file away, and returns the size of the file at path after that.
func (l *Log) makeRoom(path string) (int64, error) {
	info, err := os.Stat(path)
	if err != nil {
		return 0, os.MkdirAll(l.cfg.Dir, 0o700)
	}
	if info.Size() < l.cfg.FileBytes {
		return info.Size(), nil
	}
	l.files.Lock()
	defer l.files.Unlock()
	return 0, os.Rename(path, path+older)
}

// Read returns the entries that a filter picks, oldest first. damage has "NODE: WHY" for each file
// that has lost entries.
func (l *Log) Read(f Filter) (list []Entry, damage []string) {
	if l.cfg.Dir == "" {
		return nil, nil
	}
	l.sync()
	for _, file := range []string{changesFile, usesFile, refusalsFile} {
		for _, c := range l.readPair(filepath.Join(l.cfg.Dir, file)) {
			if c.err != nil {
				damage = append(damage, c.err.Error())
			}
			damaged := parseLines(c.text, func(e *Entry) {
				if f.picks(e) {
					list = append(list, *e)
				}
			})
			switch len(damaged) {
			case 0:
			case 1:
				damage = append(damage, fmt.Sprintf("line %d of %s is damaged", damaged[0], c.path))
			default:
				damage = append(damage, fmt.Sprintf("%d lines of %s are damaged, from line %d on", len(damaged), c.path, damaged[0]))
			}
			list = f.Newest(list)
		}
	}
	for i, why := range damage {
		damage[i] = l.cfg.Node + ": " + why
		l.cfg.Logger.Warn("the audit log has lost entries", "why", why, "next", "check the drive of "+l.cfg.Dir+": `dmesg`")
	}
	return list, damage
}

// content is what could be read of a file.
type content struct {
	path string
	text []byte
	err  error
}

// readPair reads a pair of files as they are at one moment, the older one first.
func (l *Log) readPair(path string) []content {
	l.files.RLock()
	defer l.files.RUnlock()
	return []content{readFile(path + older), readFile(path)}
}

func readFile(path string) content {
	c := content{path: path}
	f, err := os.Open(path)
	if err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			c.err = err
		}
		return c
	}
	defer f.Close()
	info, err := f.Stat()
	if c.err = err; err == nil {
		c.text, c.err = salvage(f, info.Size())
	}
	return c
}

// pageBytes is the unit in which the kernel fails to read a file.
const pageBytes = 4096

// salvage reads size bytes, and leaves zeros for unreadable pages. It returns the first error.
func salvage(r io.ReaderAt, size int64) (text []byte, first error) {
	text = make([]byte, size)
	for at := 0; at < len(text); {
		n, err := r.ReadAt(text[at:], int64(at))
		if err == nil || err == io.EOF {
			return text[:at+n], first
		}
		first = cmp.Or(first, err)
		at = ((at+n)/pageBytes + 1) * pageBytes
	}
	return text, first
}

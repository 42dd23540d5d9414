package audit

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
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
		json.NewEncoder(&lines).Encode(e) // strings and a time always encode
	}
	_, err = f.Write(lines.Bytes())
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

// Read returns the entries that a filter picks, oldest first. It skips damaged lines.
func (l *Log) Read(f Filter) (list []Entry, err error) {
	if l.cfg.Dir == "" {
		return nil, nil
	}
	l.sync()
	l.files.RLock()
	defer l.files.RUnlock()
	for _, file := range []string{changesFile, usesFile, refusalsFile} {
		for _, name := range []string{file + older, file} {
			text, err := os.ReadFile(filepath.Join(l.cfg.Dir, name))
			if err != nil && !errors.Is(err, fs.ErrNotExist) {
				return nil, fmt.Errorf("read the audit log: %w", err)
			}
			for line := range bytes.Lines(text) {
				if e := new(Entry); json.Unmarshal(line, e) == nil && f.picks(e) {
					list = append(list, *e)
				}
			}
			list = f.Newest(list)
		}
	}
	return list, nil
}

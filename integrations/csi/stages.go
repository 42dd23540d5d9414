package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// stage is the record of a volume on this machine. It is written before a device is attached or a
// target is mounted, so a killed driver leaves nothing unknown behind. A newer driver reads it too.
type stage struct {
	Volume    string          `json:"volume"`
	Cluster   string          `json:"cluster"`
	Node      string          `json:"node"`
	Ticket    ticket          `json:"ticket"`
	Path      string          `json:"path"`
	Block     bool            `json:"block"`
	ReadOnly  bool            `json:"readOnly"`
	Encrypted bool            `json:"encrypted,omitempty"`
	Replaying bool            `json:"replaying,omitempty"` // see replayAndStage
	Targets   map[string]bool `json:"targets"`             // where it is published; true: read-only
}

// stages is the directory of these records. They are not synced: a power cut ends the devices too.
type stages string

func (dir stages) file(volume string) string {
	return filepath.Join(string(dir), safeName(volume)+".json")
}

// load returns a record, or the code NotFound.
func (dir stages) load(volume string) (s stage, err error) {
	if err := need("volume id", volume); err != nil {
		return s, err
	}
	if s, err = readStage(dir.file(volume)); errors.Is(err, fs.ErrNotExist) {
		err = status.Errorf(codes.NotFound, "volume %q is not staged on this node", volume)
	}
	return s, err
}

func readStage(file string) (s stage, err error) {
	b, err := os.ReadFile(file)
	if err != nil {
		return s, err
	}
	if err := json.Unmarshal(b, &s); err != nil {
		return s, fmt.Errorf("read %s: %w", file, err)
	}
	if s.Targets == nil {
		s.Targets = map[string]bool{}
	}
	return s, nil
}

func (dir stages) save(s stage) error {
	b, err := json.Marshal(s)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(string(dir), 0o700); err != nil {
		return err
	}
	file := dir.file(s.Volume)
	if err := os.WriteFile(file+".new", b, 0o600); err != nil {
		return err
	}
	return os.Rename(file+".new", file)
}

func (dir stages) remove(s stage) error {
	if err := os.RemoveAll(dir.keyDir(s.Volume)); err != nil {
		return err
	}
	return os.Remove(dir.file(s.Volume))
}

// all returns the records that can be read.
func (dir stages) all() (list []stage) {
	files, _ := filepath.Glob(filepath.Join(string(dir), "*.json"))
	for _, file := range files {
		if s, err := readStage(file); err == nil {
			list = append(list, s)
		}
	}
	return list
}

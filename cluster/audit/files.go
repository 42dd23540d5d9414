package audit

import (
	"fmt"
	"math"

	"github.com/sheepdog-go/sheepdog/cluster/metafile"
)

const (
	changesFile  = "changes.jsonl"
	usesFile     = "uses.jsonl"
	refusalsFile = "refusals.jsonl"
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
	return l.files.Append(file, metafile.Lines(list...), nil)
}

// Read returns the entries that a filter picks, oldest first. damage has "NODE: WHY" for each file
// that has lost entries.
func (l *Log) Read(f Filter) (list []Entry, damage []string) {
	if l.cfg.Dir == "" {
		return nil, nil
	}
	l.sync()
	for _, file := range []string{changesFile, usesFile, refusalsFile} {
		for _, c := range l.files.Read(file, math.MaxInt64) {
			if c.Err != nil {
				damage = append(damage, c.Err.Error())
			}
			damaged := parseLines(c.Text, func(e *Entry) {
				if f.picks(e) {
					list = append(list, *e)
				}
			})
			switch len(damaged) {
			case 0:
			case 1:
				damage = append(damage, fmt.Sprintf("line %d of %s is damaged", damaged[0], c.Path))
			default:
				damage = append(damage, fmt.Sprintf("%d lines of %s are damaged, from line %d on", len(damaged), c.Path, damaged[0]))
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

package audit

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/metafile"
)

// sample returns the lines of n entries, whose actions are their numbers.
func sample(n int) (lines [][]byte, entries []Entry) {
	for i := range n {
		e := Entry{Time: time.Unix(int64(i), 0).UTC(), Kind: Change, User: "ann", Action: fmt.Sprint(i), Detail: `{"crc32c":"{"time":"}` + "\n{"}
		lines, entries = append(lines, metafile.Lines(e)), append(entries, e)
	}
	return lines, entries
}

func parsed(text []byte) (list []Entry, damaged []int) {
	damaged = parseLines(text, func(e *Entry) { list = append(list, *e) })
	return list, damaged
}

func TestEveryWrongByteIsReportedAndHidesNoOtherLine(t *testing.T) {
	lines, want := sample(3)
	text := bytes.Join(lines, nil)
	for at := len(lines[0]); at < len(lines[0])+len(lines[1]); at++ {
		good := text[at]
		for _, wrong := range []byte{0, '\n', ' ', '"', '{', '}', '\\', good ^ 1, good ^ 0x20} {
			if wrong == good {
				continue
			}
			text[at] = wrong
			got, damaged := parsed(text)
			if len(damaged) == 0 || damaged[0] != 2 || !reflect.DeepEqual(got, want) && !reflect.DeepEqual(got, []Entry{want[0], want[2]}) {
				t.Fatalf("%s has the entries %+v, and damage in the lines %v", text, got, damaged)
			}
		}
		text[at] = good
	}
}

// Release 0.3 reads each line with json.Unmarshal.
func TestOlderProgramsReadNewLines(t *testing.T) {
	lines, want := sample(1)
	var got Entry
	if err := json.Unmarshal(lines[0], &got); err != nil || !reflect.DeepEqual(got, want[0]) {
		t.Errorf("%s is read as %+v (%v)", lines[0], got, err)
	}
}

func TestLogOfAnOlderReleaseIsContinued(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		if err := os.CopyFS(dir, os.DirFS("testdata/release-0.3")); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Until(time.Date(2100, 1, 1, 0, 0, 0, 0, time.UTC)))
		l := open(t, dir)
		l.Record(Entry{Kind: Change, Action: "deleteVDI", VDIs: []string{"vm"}, Operator: true})
		expect(t, l, Filter{VDI: "vm"}, "createVDI deleteVDI")
	})
}

func TestReadNamesTheDamage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		lines, _ := sample(3)
		lines[1] = bytes.Replace(lines[1], []byte("ann"), []byte("bob"), 1)
		changes, uses := filepath.Join(dir, changesFile+metafile.Older), filepath.Join(dir, usesFile)
		if err := os.WriteFile(changes, bytes.Join(lines, nil), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Symlink(uses, uses); err != nil { // it cannot be opened
			t.Fatal(err)
		}
		list, damage := open(t, dir).Read(Filter{})
		if actions(list) != "0 2" || len(damage) != 2 || damage[0] != "10.0.0.1:7000: line 2 of "+changes+" is damaged" || !strings.Contains(damage[1], uses) {
			t.Errorf("the entries %s, and the damage %q", actions(list), damage)
		}
	})
}

func TestBadSectorHidesOnlyItsLines(t *testing.T) {
	const pageBytes = 4096
	lines, entries := sample(100)
	var want []Entry
	var file []byte
	for i, line := range lines {
		if len(file)+len(line)-1 <= pageBytes || len(file) >= 2*pageBytes {
			want = append(want, entries[i])
		}
		file = append(file, line...)
	}
	clear(file[pageBytes : 2*pageBytes]) // as metafile.Logs reads it
	if got, damaged := parsed(file); len(damaged) != 1 || actions(got) != actions(want) {
		t.Errorf("the entries %s, damage in the lines %v; want %s", actions(got), damaged, actions(want))
	}
}

// Whatever is written over a part of a file, the entries outside that part are found.
func FuzzDamage(f *testing.F) {
	f.Add(uint16(0), []byte(`{"time":"`))
	f.Add(uint16(170), []byte(`{"crc32c":"00000000","a":{"time":"2026-12-24T18:00:00Z","user":"`))
	f.Add(uint16(100), make([]byte, 300))
	f.Add(uint16(300), []byte("}\n\n{{"))
	lines, entries := sample(6)
	f.Fuzz(func(t *testing.T, offset uint16, garbage []byte) {
		text := bytes.Join(lines, nil)
		from := int(offset) % len(text)
		to := from + copy(text[from:], garbage)
		got, _ := parsed(text)
		at := 0
		for i, line := range lines {
			outside := at >= to || at+len(line)-1 <= from
			if outside && !slices.ContainsFunc(got, func(e Entry) bool { return reflect.DeepEqual(e, entries[i]) }) {
				t.Fatalf("entry %d is not found in %q", i, text)
			}
			at += len(line)
		}
	})
}

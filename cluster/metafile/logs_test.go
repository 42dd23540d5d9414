package metafile

import (
	"bytes"
	"syscall"
	"testing"

	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

func TestFullFileReplacesTheOlderOne(t *testing.T) {
	l := &Logs{FS: vfs.OS{}, Dir: t.TempDir() + "/logs", FileBytes: 8}
	for _, step := range []struct{ lines, older, newer string }{
		{"a\n", "", "a\n+\n"},
		{"b", "", "a\n+\nb"}, // as a crash leaves it
		{"c\n", "a\n+\nb\nc\n", ""},
		{"d\n", "a\n+\nb\nc\n", "d\n+\n"},
		{"eeee\n", "d\n+\neeee\n", ""},
	} {
		if err := l.Append("log", []byte(step.lines), []byte("+\n")); err != nil {
			t.Fatal(err)
		}
		pair := l.Read("log", 100)
		if string(pair[0].Text) != step.older || string(pair[1].Text) != step.newer {
			t.Errorf("after %q: %q and %q", step.lines, pair[0].Text, pair[1].Text)
		}
	}
	if tail := l.Read("log", 3)[0]; string(tail.Text) != "ee\n" || tail.Err != nil {
		t.Errorf("the last 3 bytes: %q, %v", tail.Text, tail.Err)
	}
}

// badSector is a file whose second page cannot be read.
type badSector []byte

func (b badSector) ReadAt(p []byte, off int64) (int, error) {
	if off < 2*pageBytes && off+int64(len(p)) > pageBytes {
		return copy(p, b[min(off, pageBytes):pageBytes]), syscall.EIO
	}
	return copy(p, b[off:]), nil
}

func TestBadSectorHidesOnlyItsPage(t *testing.T) {
	file := bytes.Repeat([]byte("0123456789\n"), 1000)
	want := bytes.Clone(file)
	clear(want[pageBytes : 2*pageBytes])
	for _, from := range []int64{0, 100, pageBytes + 100} {
		text, err := salvage(badSector(file), from, int64(len(file)))
		if err != syscall.EIO || !bytes.Equal(text, want[from:]) {
			t.Errorf("from byte %d: %d bytes that are not the readable ones, %v", from, len(text), err)
		}
	}
}

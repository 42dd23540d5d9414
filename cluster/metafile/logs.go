package metafile

import (
	"cmp"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"path/filepath"
	"sync"

	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// Older ends the name of a log's older file.
const Older = ".1"

// Logs are logs of bounded size in one directory. Each is a pair of files with a sealed object in
// each line. The newer file replaces the older one when it is full.
//
// One goroutine may append while others read.
type Logs struct {
	FS        vfs.FS
	Dir       string // made with the first line
	FileBytes int64  // when a file is full

	files sync.RWMutex // write-held while a file grows, or replaces the older one
}

// Lines encodes a list as lines of a log. It leaves out what has no encoding, such as an impossible
// time.
func Lines[T any](list ...T) (lines []byte) {
	for _, item := range list {
		if object, err := json.Marshal(item); err == nil {
			lines = append(append(lines, Seal(object)...), '\n')
		}
	}
	return lines
}

// Append adds lines to a log, and makes them durable. A new file also gets the carried lines, which
// are to outlive the older file.
func (l *Logs) Append(name string, lines, carried []byte) error {
	path := filepath.Join(l.Dir, name)
	f, err := l.open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil {
		return err
	}
	var last [1]byte
	if size == 0 {
		lines = append(lines, carried...)
	} else if n, _ := f.ReadAt(last[:], size-1); n == 0 || last[0] != '\n' {
		lines = append([]byte("\n"), lines...) // a crash has cut the last line short
	}
	l.files.Lock() // a reader would take half a line for damage
	_, err = f.WriteAt(lines, size)
	l.files.Unlock()
	if err == nil {
		err = f.Datasync()
	}
	if err == nil && size == 0 {
		err = errors.Join(l.FS.SyncDir(l.Dir), l.FS.SyncDir(filepath.Dir(l.Dir)))
	}
	if err != nil || size+int64(len(lines)) < l.FileBytes {
		return err
	}
	l.files.Lock()
	defer l.files.Unlock()
	return l.FS.Rename(path, path+Older)
}

func (l *Logs) open(path string) (vfs.File, error) {
	f, err := l.FS.Open(path)
	if !errors.Is(err, fs.ErrNotExist) {
		return f, err
	}
	if err := l.FS.Mkdir(l.Dir); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, err
	}
	return l.FS.Create(path)
}

// LogFile is what could be read of a file. A file that does not exist is empty.
type LogFile struct {
	Path string
	Text []byte
	Err  error
}

// Read returns at most the last n bytes of each file of a log, as they are at one moment. The older
// file comes first.
func (l *Logs) Read(name string, n int64) []LogFile {
	path := filepath.Join(l.Dir, name)
	l.files.RLock()
	defer l.files.RUnlock()
	return []LogFile{l.readFile(path+Older, n), l.readFile(path, n)}
}

func (l *Logs) readFile(path string, n int64) LogFile {
	f, err := vfs.ReadOnly(l.FS).Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return LogFile{Path: path}
	} else if err != nil {
		return LogFile{Path: path, Err: err}
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil {
		return LogFile{Path: path, Err: err}
	}
	text, err := salvage(f, max(0, size-n), size)
	return LogFile{path, text, err}
}

// pageBytes is the unit in which the kernel fails to read a file.
const pageBytes = 4096

// salvage reads a range, and leaves zeros for unreadable pages. It returns the first error.
func salvage(r io.ReaderAt, from, to int64) (text []byte, first error) {
	text = make([]byte, to-from)
	for at := from; at < to; {
		n, err := r.ReadAt(text[at-from:], at)
		at += int64(n)
		if err == nil || err == io.EOF {
			return text[:at-from], first
		}
		first = cmp.Or(first, err)
		at = (at/pageBytes + 1) * pageBytes
	}
	return text, first
}

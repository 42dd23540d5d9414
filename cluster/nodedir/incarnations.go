package nodedir

import (
	"bytes"
	"fmt"
	"strconv"

	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/objstore/vfs"
)

// IncarnationsMax is how many incarnations are remembered. What counts is the newest that was
// registered. It is among these, unless the node was restarted this often without reaching the
// cluster once.
const IncarnationsMax = 256

// IncarnationsName names the store's value that holds a drive's incarnations: one in each line, in
// hexadecimal, the newest last.
const IncarnationsName = "incarnations"

// EncodeIncarnations returns the value for a list.
func EncodeIncarnations(list []uint64) (b []byte) {
	for _, inc := range list {
		b = append(strconv.AppendUint(b, inc, 16), '\n')
	}
	return b
}

// ParseIncarnations decodes the value. Its error wraps objstore.ErrFormat.
func ParseIncarnations(b []byte) (list []uint64, err error) {
	for line := range bytes.Lines(b) {
		inc, err := strconv.ParseUint(string(bytes.TrimSuffix(line, []byte("\n"))), 16, 64)
		if err != nil || len(list) == IncarnationsMax {
			return nil, fmt.Errorf("line %d of a drive's incarnations is %.40q: %w", len(list)+1, line, objstore.ErrFormat)
		}
		list = append(list, inc)
	}
	return list, nil
}

// ReadIncarnations returns the incarnations of its node in which a drive was in use, the newest
// last (store rule 21). A nil fsys is the operating system's file system.
func ReadIncarnations(dir string, fsys vfs.FS) ([]uint64, error) {
	b, err := objstore.ReadMeta(objstore.Config{Dir: dir, FS: readOnly(fsys)}, IncarnationsName)
	if err != nil {
		return nil, err
	}
	return ParseIncarnations(b)
}

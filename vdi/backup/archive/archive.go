package archive

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"time"
)

// Archive is a target whose backups can be read without a cluster: a Dir or a Bucket.
type Archive interface {
	// Folders returns all folders, sorted by their VDIs' names. Of namesakes the latest comes last.
	Folders() ([]*Folder, error)
	// Stream writes one backup stream for a point of a folder. The stream holds the changes since
	// another point, or everything if since is nil. In a Dir, p must build on since.
	Stream(ctx context.Context, w io.Writer, f *Folder, p, since *Point) error
	// Check reads all backups of a folder and returns the damage that it finds. It calls each
	// before it reads a backup.
	Check(ctx context.Context, key string, each func(*Point)) (broken []error, err error)

	// WriteDocument durably stores a small document beside the backups. It replaces the previous
	// document of that name.
	WriteDocument(ctx context.Context, name string, body []byte) error
	// ReadDocument returns a document, or an error that wraps fs.ErrNotExist.
	ReadDocument(ctx context.Context, name string) ([]byte, error)
	// Documents returns the names of all documents, sorted.
	Documents(ctx context.Context) ([]string, error)
}

// Find returns the folders of the VDIs that are called name, or else of those that once were. A
// name that ends with a slash means the folder with that key. "" means all.
func Find(a Archive, name string) ([]*Folder, error) {
	all, err := a.Folders()
	if list := called(all, name); len(list) > 0 || err != nil {
		return list, err
	}
	return formerly(all, name), nil
}

// Choose returns the newest backup of a VDI that is no later than at. name is as for Find. If that
// backup cannot be restored, no older one takes its place. Among namesakes in several clusters,
// Choose takes the VDI of the given cluster, which may be "".
func Choose(a Archive, name string, at time.Time, cluster string) (*Folder, *Point, error) {
	all, err := a.Folders()
	if err != nil {
		return nil, nil, err
	}
	f, p, err := choose(called(all, name), at, cluster)
	if f == nil && err == nil {
		f, p, err = choose(formerly(all, name), at, cluster)
	}
	if f == nil && err == nil {
		err = fmt.Errorf("there is no backup of %s up to then: %w", name, fs.ErrNotExist)
	}
	return f, p, err
}

// Stream merges the files that p builds on.
func (d *Dir) Stream(ctx context.Context, w io.Writer, f *Folder, p, since *Point) error {
	list := chain(f.Points, p)
	if since != nil {
		i := slices.IndexFunc(list, func(q *Point) bool { return q.Head.Base == since.Head.Origin })
		if i < 0 {
			return fmt.Errorf("%s does not build on %s", p.File, since.File)
		}
		list = list[i:]
	}
	return merge(ctx, w, list)
}

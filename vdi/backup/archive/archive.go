package archive

import (
	"context"
	"io"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

// Source is a target from which backups can be restored: an Archive or a Cluster.
type Source interface {
	// Folders returns all folders, sorted by their VDIs' names. Of namesakes the latest comes last.
	Folders() ([]*Folder, error)
	// Stream writes one backup stream for a point of a folder. The stream holds the changes since
	// the point's parent (backup.Head.Parent), or everything if it has none. Several calls may run
	// at once.
	Stream(ctx context.Context, w io.Writer, f *Folder, p *Point) error
	Notes
}

// Archive is a target whose backups can be read without a cluster: a Dir or a Bucket.
type Archive interface {
	Source
	// Check reads a part of a folder's data. It returns the damage that it finds, and that which is
	// recorded for other parts. It calls each before it reads a backup.
	Check(ctx context.Context, key string, part Part, each func(*Point)) (broken []error, err error)
	// Layers gives random access to what Stream would write, oldest layer first. The caller must
	// call release when it has finished reading.
	Layers(ctx context.Context, f *Folder, p *Point) (layers []backup.Layer, release func(), err error)
	// TryDamaged makes an archive that is open for reading offer the backups that are recorded as
	// damaged. Reading one still fails where it meets the damage.
	TryDamaged()
}

// Notes are small files beside the backups that never change. A name consists of letters, digits
// and hyphens.
type Notes interface {
	// NoteNames returns the names of all notes, sorted.
	NoteNames(ctx context.Context) ([]string, error)
	ReadNote(ctx context.Context, name string) ([]byte, error)
	// WriteNote stores a note durably, or not at all.
	WriteNote(ctx context.Context, name string, body []byte) error
	// DeleteNote succeeds also if the note is gone or has to stay for now.
	DeleteNote(ctx context.Context, name string) error
}

// Find returns the folders of the VDIs that are called name, or else of those that once were, or
// else of those that it matches as a pattern. A name that ends with a slash means the folder with
// that key. "" means all.
func Find(a Source, name string) ([]*Folder, error) {
	all, err := a.Folders()
	if list := called(all, name); len(list) > 0 || err != nil {
		return list, err
	}
	if list := formerly(all, name); len(list) > 0 || !state.IsPattern(name) {
		return list, nil
	}
	return slices.DeleteFunc(called(all, ""), func(f *Folder) bool { return !state.Selects(name, f.Name) }), nil
}

// Choose returns the newest backup of a VDI that is no later than at. name is as for Find. If that
// backup cannot be restored, no older one takes its place. Among namesakes in several clusters,
// Choose takes the VDI of the given cluster, which may be "".
func Choose(a Source, name string, at time.Time, cluster string) (*Folder, *Point, error) {
	all, err := a.Folders()
	if err != nil {
		return nil, nil, err
	}
	return chooseIn(all, name, at, cluster)
}

func chooseIn(all []*Folder, name string, at time.Time, cluster string) (*Folder, *Point, error) {
	f, p, err := choose(called(all, name), at, cluster)
	if f == nil && err == nil {
		f, p, err = choose(formerly(all, name), at, cluster)
	}
	if f == nil && err == nil {
		err = missingf("there is no backup of %s%s", name, upTo(at))
	}
	if err == nil && cluster != "" && p.Cluster() != cluster && stamp(p.Head.Taken) != stamp(at) {
		if own := ownNamesake(all, name, at, cluster); own != nil {
			return nil, nil, questionf("several VDIs have had this name: in its place, name the folder %s for that of cluster %s, or the folder %s",
				backup.Quote(f.Key+"/"), p.Cluster(), backup.Quote(own.Key+"/"))
		}
	}
	return f, p, err
}

// Stream merges the files of a folder that p builds on.
func (d *Dir) Stream(ctx context.Context, w io.Writer, f *Folder, p *Point) error {
	return merge(ctx, w, chain(f.Points, p))
}

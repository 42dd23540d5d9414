package archive

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/backup/flow"
)

// Image is a backup that is open for random access.
type Image struct {
	*backup.Image
	Warnings []string // from OpenImage
	releases []func()
}

// OpenImage opens the backup that Choose selects, and holds it until Close. It needs no cluster,
// so known may be nil. Otherwise it fails if that cluster has made a newer backup.
func OpenImage(ctx context.Context, a Archive, name string, at time.Time, known *state.Map) (m *Image, err error) {
	var warnings []string
	warn := func(text string) { warnings = append(warnings, text) }
	links, err := chooseLinks(ctx, a, name, at, "", known, warn)
	if err != nil {
		return nil, err
	}
	release := holdFor(ctx, a, warn, links[len(links)-1].Point.Head.Origin)
	if m, err = openLinks(ctx, a, links); err != nil {
		release()
		return nil, err
	}
	m.Warnings, m.releases = warnings, append(m.releases, release)
	return m, nil
}

// openLinks opens a backup with its parents.
func openLinks(ctx context.Context, a Archive, links []Link) (*Image, error) {
	m := new(Image)
	err := following(ctx, a, links, func(links []Link) error {
		m.Close()
		return m.open(ctx, a, links)
	})
	if err != nil {
		m.Close()
		return nil, err
	}
	return m, nil
}

func (m *Image) open(ctx context.Context, a Archive, links []Link) (err error) {
	var chain []backup.Layer
	for _, l := range links {
		layers, release, err := a.Layers(ctx, l.Folder, l.Point)
		if err != nil {
			return err
		}
		chain, m.releases = append(chain, layers...), append(m.releases, release)
	}
	if m.Image, err = backup.NewImage(chain); err == nil {
		m.releases = append(m.releases, m.Image.Close)
	}
	return err
}

// Close releases the backup's files.
func (m *Image) Close() {
	for _, release := range m.releases {
		release()
	}
	m.releases = nil
}

// Layers keeps the files open, so they stay readable when a run merges or deletes them.
func (d *Dir) Layers(ctx context.Context, f *Folder, p *Point) ([]backup.Layer, func(), error) {
	var layers []backup.Layer
	var files []*os.File
	release := func() {
		for _, file := range files {
			file.Close()
		}
	}
	for _, q := range chain(f.Points, p) {
		var l backup.Layer
		file, err := os.Open(q.File)
		if err == nil {
			files = append(files, file)
			l, err = backup.IndexStream(ctx, file)
			l.Records, err = &watched{Records: l.Records, file: file}, noteDamage(file, err)
		}
		if errors.Is(err, fs.ErrNotExist) || err == nil && (l.Head.Origin != q.Head.Origin || l.Head.Base != q.Head.Base) {
			err = errChanged
		}
		if err != nil {
			release()
			return nil, nil, fmt.Errorf("%s: %w", q.File, err)
		}
		layers = append(layers, l)
	}
	return layers, release, nil
}

// watched are the records of a file. It records the damage that reads run into.
type watched struct {
	backup.Records
	file *os.File
	once sync.Once
}

func (w *watched) Holds(ctx context.Context, index uint32) (bool, error) {
	holds, err := w.Records.Holds(ctx, index)
	return holds, w.note(err)
}

func (w *watched) Load(ctx context.Context, index uint32) ([][]byte, error) {
	bodies, err := w.Records.Load(ctx, index)
	if err == nil && len(bodies) > 0 {
		return bodies, flow.Moved(ctx, flow.Download, len(bodies[0]))
	}
	return bodies, w.note(err)
}

func (w *watched) note(err error) error {
	if !damage(err) {
		return err
	}
	w.once.Do(func() { err = noteDamage(w.file, err) })
	return fmt.Errorf("%s: %w", w.file.Name(), err)
}

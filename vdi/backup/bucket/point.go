package bucket

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

const (
	pointsPrefix  = "points/"
	keptPrefix    = "kept/"
	damagedPrefix = "damaged/"

	stampLayout = "2006-01-02T150405Z"
)

var pointKey = regexp.MustCompile(`^points/[0-9a-f]{16}/-?\d+-\d\d-\d\dT\d{6}Z-[0-9a-f]{16}$`)

// Point is a backup, or the beginning of one.
type Point struct {
	Key string
	// Head is nil if the point is unreadable, or only announces a folder. Its Base is "" or its
	// Parent, because a point builds on no other point of its folder.
	Head *backup.Head
	// Err says why the point cannot be restored.
	Err error
	manifest

	file          *file // nil: it is missing
	expected      bool  // it has that mark
	unreadable    bool
	kept, damaged *file // its marks
}

// manifest is the stored form of a Point, as JSON.
type manifest struct {
	Folder  string          `json:"folder"`
	Name    string          `json:"name"` // of the VDI
	RawHead json.RawMessage `json:"head,omitempty"`
	Written int64           `json:"written,omitempty"` // bytes that the backup added

	// An unfinished point has the objects before Next, of the changes since the origin Continues.
	Unfinished bool   `json:"unfinished,omitempty"`
	Next       uint64 `json:"next,omitempty"`
	Continues  string `json:"continues,omitempty"`

	Root        ref                 `json:"root,omitzero"`
	Packs       map[uint64][]uint32 `json:"packs,omitempty"`  // all that it needs: numbers by write
	Stored      int64               `json:"stored,omitempty"` // bytes of these packs; 0: not recorded
	LockedUntil time.Time           `json:"lockedUntil,omitzero"`
	// ParentsLockedUntil applies to the points of the head's Parent and its ancestors.
	ParentsLockedUntil time.Time `json:"parentsLockedUntil,omitzero"`
}

func (m *manifest) packIDs() iter.Seq[packID] {
	return func(yield func(packID) bool) {
		for write, numbers := range m.Packs {
			for _, n := range numbers {
				if !yield(packID{write, n}) {
					return
				}
			}
		}
	}
}

func (m *manifest) needs(id packID) bool { return slices.Contains(m.Packs[id.Write], id.Number) }

// usable reports whether the point has an index, and no known damage.
func (p *Point) usable() bool { return p.Err == nil && p.Head != nil }

// Taken is the time in the point's key, which is known even if the point is unreadable.
func (p *Point) Taken() time.Time {
	name := path.Base(p.Key)
	t, _ := time.Parse(stampLayout, name[:strings.LastIndex(name, "-")])
	return t
}

// Kept reports whether Keep has marked the point.
func (p *Point) Kept() bool { return p.kept != nil }

func (p *Point) markKey(prefix string) string {
	return prefix + strings.TrimPrefix(p.Key, pointsPrefix)
}

func (p *Point) parse(text []byte) (err error) {
	if err := json.Unmarshal(text, &p.manifest); err != nil || p.Folder == "" {
		return fmt.Errorf("%w: invalid manifest", backup.ErrDamaged)
	}
	if len(p.RawHead) > 0 || !p.Unfinished {
		p.Head, err = backup.ParseHead(p.RawHead)
	}
	p.RawHead = nil
	return err
}

// Points returns all points, including unfinished ones and those that cannot be restored.
func (b *Bucket) Points() []*Point {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.SortedFunc(maps.Values(b.points), func(p, q *Point) int { return strings.Compare(p.Key, q.Key) })
}

// Point returns the point with a key, or nil.
func (b *Bucket) Point(key string) *Point {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.points[key]
}

// Folder returns the points of one folder.
func (b *Bucket) Folder(folder string) (list []*Point) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, p := range b.points {
		if p.Folder == folder {
			list = append(list, p)
		}
	}
	slices.SortFunc(list, func(p, q *Point) int { return strings.Compare(p.Key, q.Key) })
	return list
}

// FolderID is the Folder of a folder's points while none of them can be read.
func (b *Bucket) FolderID(folder string) string { return b.sealer.folderName(folder) }

// update replaces a point by a changed copy, because other goroutines may be reading it.
func (b *Bucket) update(p *Point, change func(*Point)) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if now := b.points[p.Key]; now != nil {
		changed := *now
		change(&changed)
		b.points[p.Key] = &changed
	}
}

// addPoint stores a point whose packs are stored (B1).
func (b *Bucket) addPoint(ctx context.Context, h *backup.Head, m manifest) (*Point, error) {
	taken := time.Now()
	var err error
	if h != nil {
		if m.RawHead, err = json.Marshal(h); err != nil {
			return nil, err
		}
		taken = h.Taken
	}
	text, err := json.Marshal(m)
	if err != nil {
		return nil, err
	}
	p := &Point{Head: h, manifest: m}
	p.Key = fmt.Sprintf("%s%s/%s-%s", pointsPrefix, b.sealer.folderName(m.Folder), taken.UTC().Format(stampLayout), randomHex(8))
	if err := b.lock.check(ctx); err != nil {
		return nil, err
	}
	b.count(p, +1) // also if the request fails, because the point may exist nevertheless
	if p.file, err = putFile(ctx, b.store, p.Key, b.sealer.encodeFile(p.Key, text), m.LockedUntil); err != nil {
		return nil, err
	}
	p.expected = p.needsMark() && b.expect(ctx, p) == nil // otherwise the next run marks it
	// A run that took over meanwhile has not seen the point, and may have deleted its packs.
	if err := b.lock.check(ctx); errors.Is(err, ErrLockLost) {
		return nil, errors.Join(err, b.unexpect(ctx, p), p.file.remove(ctx, b.store))
	} else if err != nil {
		return nil, err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.points[p.Key] = p
	return p, nil
}

func (b *Bucket) count(p *Point, change int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for id := range p.packIDs() {
		b.uses[id] += change
	}
}

// Announce records that a VDI's first backup will go to a folder, so that its absence is noticed.
func (b *Bucket) Announce(ctx context.Context, folder, name string) error {
	_, err := b.addPoint(ctx, nil, manifest{Folder: folder, Name: name, Unfinished: true})
	return err
}

// Keep marks a point durably. The mark has no effect in this package.
func (b *Bucket) Keep(ctx context.Context, p *Point) error {
	f, err := putFile(ctx, b.store, p.markKey(keptPrefix), nil, time.Time{})
	b.update(p, func(p *Point) { p.kept = f })
	return err
}

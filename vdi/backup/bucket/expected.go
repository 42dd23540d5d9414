package bucket

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

// Each finished backup has an empty mark under expected/. It is written after the point, and
// deleted before it. So a mark without its point means that the point was lost, and not deleted
// (B9). A point without its mark means nothing: the next run adds the mark.
const expectedPrefix = "expected/"

var errPointMissing = fmt.Errorf("%w: it is missing", backup.ErrDamaged)

// needsMark excludes parents, whose loss shows in the backups that name them.
func (p *Point) needsMark() bool {
	return p.Head != nil && !p.Unfinished && !strings.HasPrefix(p.Folder, state.BackupParentPrefix)
}

// addMissing adds an unreadable point for each mark that has none. Releases up to 0.7 know no
// marks. So if one of them has made a later backup since the marks were last brought up to date,
// its rule has deleted the point.
func (l *listing) addMissing(marks map[string]*file) {
	folders, thinned := map[string]string{}, map[string]time.Time{}
	for key, p := range l.points {
		dir := path.Dir(key)
		folders[dir], p.expected = p.Folder, marks[p.markKey(expectedPrefix)] != nil
		if p.needsMark() && !p.expected && p.Head.Catalog == "" && p.Taken().After(thinned[dir]) {
			thinned[dir] = p.Taken()
		}
	}
	for name := range marks {
		key := pointsPrefix + strings.TrimPrefix(name, expectedPrefix)
		if l.points[key] != nil || !pointKey.MatchString(key) {
			continue
		}
		p := &Point{Key: key, Err: errPointMissing, unreadable: true, expected: true}
		if p.Folder = folders[path.Dir(key)]; p.Folder == "" {
			p.Folder = path.Base(path.Dir(key))
		}
		if p.Taken().After(thinned[path.Dir(key)]) {
			l.points[key] = p
		} else {
			l.thinned = append(l.thinned, p)
		}
	}
}

// Missing reports whether the point's object is gone, although no command has deleted it.
func (p *Point) Missing() bool { return p.file == nil }

// UpdateMarks catches up with what interrupted runs and earlier releases have done.
func (b *Bucket) UpdateMarks(ctx context.Context) error {
	// These come first, because the new marks end the evidence for them.
	if err := forEach(ctx, b.thinned, b.unexpect); errors.Is(err, ErrLocked) {
		return nil
	} else if err != nil {
		return err
	}
	points := slices.DeleteFunc(b.Points(), func(p *Point) bool { return p.expected || !p.needsMark() })
	if len(points) == 0 {
		return nil
	}
	err := forEach(ctx, points, b.expect)
	if lost := b.lock.check(ctx); errors.Is(lost, ErrLockLost) { // its successor may have deleted them
		return errors.Join(lost, forEach(ctx, points, b.unexpect))
	}
	return err
}

func (b *Bucket) expect(ctx context.Context, p *Point) error {
	_, err := putFile(ctx, b.store, p.markKey(expectedPrefix), nil, time.Time{})
	b.update(p, func(p *Point) { p.expected = err == nil })
	return err
}

// unexpect records the deletion of a point. It lists the mark, because a request that failed or
// was repeated may have left a version of it.
func (b *Bucket) unexpect(ctx context.Context, p *Point) error {
	if p.Unfinished {
		return nil
	}
	marks, err := listFiles(ctx, b.store, p.markKey(expectedPrefix))
	if mark := marks[p.markKey(expectedPrefix)]; mark != nil {
		return mark.remove(ctx, b.store)
	}
	return err
}

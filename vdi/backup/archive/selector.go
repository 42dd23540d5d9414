package archive

import (
	"context"
	"time"

	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

// byTime selects backups for a deletion by the second in which they were made.
type byTime = func(taken time.Time, damaged bool) bool

// selector can also tell two clusters' backups of one second apart. h is nil if it cannot be read.
type selector func(h *backup.Head, taken time.Time, damaged bool) bool

func anyHead(selected byTime) selector {
	return func(_ *backup.Head, taken time.Time, damaged bool) bool { return selected(taken, damaged) }
}

func (s selector) takes(l loss) bool {
	var h *backup.Head
	if l.point != nil {
		h = l.point.Head
	}
	return s(h, l.taken.Truncate(time.Second), l.err != nil)
}

// CheckUnheld fails with ErrHeld if Delete would remove a backup that a command reads.
func (d *Dir) CheckUnheld(ctx context.Context, key string, selected byTime) error {
	return d.checkUnheld(ctx, key, anyHead(selected))
}

// Delete removes the selected backups of a folder, and returns how many it has deleted.
func (d *Dir) Delete(ctx context.Context, key string, selected byTime) (deleted, locked int, err error) {
	return d.delete(ctx, key, anyHead(selected))
}

// CheckUnheld is like Dir.CheckUnheld.
func (a *Bucket) CheckUnheld(ctx context.Context, key string, selected byTime) error {
	return a.checkUnheld(ctx, key, anyHead(selected))
}

// Delete is like Dir.Delete. It also returns how many backups object lock protects.
func (a *Bucket) Delete(ctx context.Context, key string, selected byTime) (deleted, locked int, err error) {
	return a.delete(ctx, key, anyHead(selected))
}

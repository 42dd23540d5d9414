package bucket

import (
	"context"
	"errors"
	"fmt"
)

// Remove deletes a point, or returns ErrLocked. Sweep then frees its space.
func (b *Bucket) Remove(ctx context.Context, p *Point) error {
	if p.LockedUntil.After(b.lock.now()) {
		return ErrLocked
	}
	if err := p.file.remove(ctx, b.store); err != nil {
		return err
	}
	b.mu.Lock()
	delete(b.points, p.Key)
	b.mu.Unlock()
	b.count(p, -1)
	for _, mark := range []*file{p.kept, p.damaged} {
		if mark != nil {
			mark.remove(ctx, b.store) // a mark without its point means nothing
		}
	}
	return nil
}

// Sweep deletes the packs that no point needs (B2). Locked packs stay for a later run. No run ever
// uses such a pack again, so it does not matter how late a deletion takes effect.
func (b *Bucket) Sweep(ctx context.Context) error {
	garbage, warning := b.takeGarbage()
	if warning != "" {
		b.options.Warn(warning)
	}
	if len(garbage) == 0 {
		return nil
	}
	if err := b.lock.check(ctx); err != nil { // another run may have added points
		return err
	}
	return forEach(ctx, garbage, func(ctx context.Context, f *file) error {
		if err := f.remove(ctx, b.store); !errors.Is(err, ErrLocked) {
			return err
		}
		return nil
	})
}

func (b *Bucket) takeGarbage() (garbage []*file, warning string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, p := range b.points {
		if p.unreadable { // it may need any pack
			if !b.warned {
				warning = fmt.Sprintf("no space is freed while %s cannot be read: %v", b.URL(p.Key), p.Err)
			}
			b.warned = true
			return nil, warning
		}
	}
	for id, f := range b.packs {
		if b.uses[id] == 0 && !b.writing[id.Write] {
			garbage = append(garbage, f)
			delete(b.packs, id)
		}
	}
	for id, mark := range b.packMarks {
		if b.uses[id] == 0 {
			garbage = append(garbage, mark)
			delete(b.packMarks, id)
		}
	}
	return garbage, ""
}

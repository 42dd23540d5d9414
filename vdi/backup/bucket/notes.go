package bucket

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

const notesPrefix = "notes/"

// HoldPrefix begins the names of notes that no run locks, because readers must be able to delete
// them.
const HoldPrefix = "hold-"

// NoteNames returns the names of all notes, sorted. A note is a small file that never changes.
func (b *Bucket) NoteNames(context.Context) (names []string, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for key := range b.notes {
		names = append(names, strings.TrimPrefix(key, notesPrefix))
	}
	slices.Sort(names)
	return names, nil
}

func (b *Bucket) note(name string) *file {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.notes[notesPrefix+name]
}

// ReadNote returns the content of a note.
func (b *Bucket) ReadNote(ctx context.Context, name string) ([]byte, error) {
	f := b.note(name)
	if f == nil {
		return nil, fmt.Errorf("%s: %w", b.URL(notesPrefix+name), fs.ErrNotExist)
	}
	var text []byte
	err := b.useFile(ctx, f, func(content []byte) error { text = content; return nil })
	if errors.Is(err, fs.ErrNotExist) {
		err = b.noteMissing(ctx, f.Key, err)
	} else if err != nil {
		err = fmt.Errorf("%s: %w", b.URL(f.Key), err)
	}
	if errors.Is(err, backup.ErrDamaged) { // the server may be unable to lock it, too
		b.mu.Lock()
		defer b.mu.Unlock()
		b.obsolete[f.Key] = err
	}
	return text, err
}

// noteMissing lists the notes again, to tell a note that a run has replaced from a lost one.
func (b *Bucket) noteMissing(ctx context.Context, key string, missing error) error {
	notes, err := listFiles(ctx, b.store, notesPrefix)
	if err != nil {
		return err
	}
	if notes[key] != nil {
		return fmt.Errorf("%s: %w", b.URL(key), errListedOnly)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.notes = notes
	return missing
}

// RelistNotes finds the notes with a prefix that other commands have added or deleted.
func (b *Bucket) RelistNotes(ctx context.Context, prefix string) error {
	notes, err := listFiles(ctx, b.store, notesPrefix+prefix)
	if err != nil {
		return err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	maps.DeleteFunc(b.notes, func(key string, _ *file) bool { return strings.HasPrefix(key, notesPrefix+prefix) })
	maps.Copy(b.notes, notes)
	return nil
}

// WriteNote stores a note under a new name.
func (b *Bucket) WriteNote(ctx context.Context, name string, text []byte) error {
	key := notesPrefix + name
	if b.note(name) != nil {
		return fmt.Errorf("%s: %w", b.URL(key), fs.ErrExist)
	}
	f, err := putFile(ctx, b.store, key, b.sealer.encodeFile(key, text), b.packLockEnd())
	if err != nil {
		return err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.notes[key] = f
	return nil
}

// DeleteNote deletes a note. A locked note stays for a later command, and Close does not extend its
// lock.
func (b *Bucket) DeleteNote(ctx context.Context, name string) error {
	b.mu.Lock()
	f, earlier := b.notes[notesPrefix+name], b.obsolete[notesPrefix+name]
	b.mu.Unlock()
	if f == nil || errors.Is(earlier, ErrLocked) {
		return nil
	}
	err := f.remove(ctx, b.store)
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.obsolete[f.Key] = err; err == nil {
		delete(b.notes, f.Key)
	}
	if errors.Is(err, ErrLocked) {
		return nil
	}
	return err
}

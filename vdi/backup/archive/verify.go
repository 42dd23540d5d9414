package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/internal/durable"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/backup/flow"
)

// A verdict records what was found when a backup was last read to its end, so that runs and alarms
// need not read it again. It is a hidden file beside the backup:
//
//	1 SIZE MTIME good|damaged        format, bytes, Unix nanoseconds
//
// It counts only while the backup has that size and time. Every reader that finds damage writes
// one. A lost verdict costs one more read, so only the removal of a good one has to be durable.
const verdictSuffix = ".checked"

func verdictFile(file string) string {
	return filepath.Join(filepath.Dir(file), "."+filepath.Base(file)+verdictSuffix)
}

func verdict(info fs.FileInfo, good bool) string {
	word := "damaged"
	if good {
		word = "good"
	}
	return fmt.Sprintf("1 %d %d %s\n", info.Size(), info.ModTime().UnixNano(), word)
}

func readVerdict(file string, info fs.FileInfo) (verified bool, damage error) {
	text, _ := os.ReadFile(verdictFile(file))
	if string(text) == verdict(info, false) {
		return true, backup.ErrDamaged
	}
	return string(text) == verdict(info, true), nil
}

func writeVerdict(file string, info fs.FileInfo, damage error) error {
	removed := removeIfThere(verdictFile(file)) // it may be another user's
	written := os.WriteFile(verdictFile(file), []byte(verdict(info, damage == nil)), 0o644)
	switch {
	case damage == nil:
		return nil
	case removed != nil && written != nil:
		return removed
	}
	return durable.SyncDir(filepath.Dir(file)) // with no verdict, too, the next run reads the file
}

// noteDamage takes the result of reading an open backup, records damage, and returns the error to
// report. An I/O error may pass, so it only has the next run read the file again.
func noteDamage(f *os.File, err error) error {
	if !damage(err) {
		return err
	}
	info, failed := f.Stat()
	if errors.Is(err, syscall.EIO) {
		failed = removeIfThere(verdictFile(f.Name()))
	} else if failed == nil {
		failed = writeVerdict(f.Name(), info, err)
	}
	return unrecorded(err, failed)
}

// unrecorded adds to an error about damage why it could not be recorded, if failed is not nil.
func unrecorded(err, failed error) error {
	if failed == nil {
		return err
	}
	return fmt.Errorf("%w; this could not be recorded (%v), so new backups may build on it "+
		"until you run `sheep backup check` with write access", err, failed)
}

// dropVerdicts deletes the verdicts of backups that are gone.
func dropVerdicts(folder string) {
	list, _ := filepath.Glob(escape(folder) + "/.*" + verdictSuffix)
	for _, name := range list {
		file := filepath.Join(folder, strings.TrimSuffix(filepath.Base(name)[1:], verdictSuffix))
		if _, err := os.Lstat(file); errors.Is(err, fs.ErrNotExist) {
			os.Remove(name)
		}
	}
}

// damage reports whether an error lies in a file's content or its medium.
func damage(err error) bool {
	return errors.Is(err, backup.ErrDamaged) || errors.Is(err, backup.ErrCut) || errors.Is(err, backup.ErrNoBackup) || errors.Is(err, syscall.EIO)
}

// verify reads a file to its end, and records the verdict.
func (p *Point) verify(ctx context.Context) error {
	f, err := os.Open(p.File)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED) // so that it is read from the drive
	if _, err = backup.Check(flow.Reader(ctx, f)); err == nil || damage(err) {
		err = unrecorded(err, writeVerdict(p.File, info, err))
		p.verified, p.damage = true, err
	}
	return err
}

// Verify reads the files that the folder's newest backup needs, unless they are unchanged since
// they were last read. Afterwards Points and Broken reflect what was found.
func (f *Folder) Verify(ctx context.Context, report Report) error {
	for len(f.Points) > 0 {
		damaged := false
		for _, p := range f.needed(f.Points[len(f.Points)-1]) {
			if p.verified {
				continue
			}
			report("verifying "+filepath.Base(p.File), 0, uint64(p.Bytes))
			if err := p.verify(ctx); damage(err) {
				damaged = true
			} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
				return fmt.Errorf("%s: %w", p.File, err)
			}
		}
		if !damaged {
			break
		}
		f.sortOut()
	}
	return nil
}

// needed lists the files that a point builds on, including those of its parents.
func (f *Folder) needed(p *Point) []*Point {
	list := chain(f.Points, p)
	for range f.parents {
		i := slices.IndexFunc(f.parents, func(q *Point) bool { return q.Head.Origin == p.Head.Parent && q.damage == nil })
		if i < 0 {
			break
		}
		p = f.parents[i]
		list = append(list, p)
	}
	return list
}

// Check reads a part of a disk's backups, and says what is wrong with them. f is told of each file
// that is looked at.
func (d *Dir) Check(ctx context.Context, disk string, part Part, f func(*Point)) (broken []error, err error) {
	folder, err := d.read(disk)
	for _, p := range folder.heads {
		if !part.has(p.Head.Origin) {
			continue
		}
		f(p)
		switch err := p.verify(ctx); {
		case ctx.Err() != nil:
			return broken, context.Cause(ctx)
		case err != nil && !damage(err) && !errors.Is(err, fs.ErrNotExist):
			broken = append(broken, fmt.Errorf("%s: %w", p.File, err))
		}
	}
	missing, failed := d.missingFrom(folder)
	folder.lost, err = append(folder.lost, missing...), cmp.Or(err, failed)
	folder.sortOut()
	for _, l := range folder.lost {
		if l.point != nil && l.point.damage != nil && l.point != folder.heads[len(folder.heads)-1] {
			l.err = fmt.Errorf("%w; no backup that builds on it can be restored", l.err)
		}
		if l.point == nil || l.point.damage != nil || chain(folder.heads, l.point) == nil || l.point.Head.First() {
			broken = append(broken, l.err)
		}
	}
	return broken, err
}

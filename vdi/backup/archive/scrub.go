package archive

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"time"
)

// A drive can corrupt a file without changing its size or time. So a run to a directory first reads
// a share of its VDIs' backups (B14). Each file has a fixed moment in every scrubPeriod, and is
// read by the first run after it. The time of a VDI's last backup thus tells what has been read,
// and an interrupted run omits nothing.
const (
	scrubPeriod = 30 * 24 * time.Hour
	// scrubAllBytes is the size up to which every run reads all files.
	scrubAllBytes = 64 << 20
)

// scrubber is a Target whose medium does not verify itself.
type scrubber interface {
	// scrubBytes is the size of all that runs have to verify.
	scrubBytes(all []*Folder) int64
	// scrub reads the selected files of a folder and its parents, and records their damage.
	scrub(ctx context.Context, key string, selected func(name string) bool, report Report) error
}

// scrubDue reports whether the moment of a file lies in the time after since, up to until.
func scrubDue(name string, since, until time.Time) bool {
	sum := sha256.Sum256([]byte(name))
	period := int64(scrubPeriod / time.Second)
	phase := int64(binary.LittleEndian.Uint64(sum[:]) % uint64(period))
	return (since.Unix()+phase)/period < (until.Unix()+phase)/period
}

// scrub comes before all backups of a run, because clones share their parents' files.
func (r *Run) scrub(ctx context.Context, all []*Folder, jobs []*job) {
	to, ok := r.To.(scrubber)
	if !ok {
		return
	}
	size, read := to.scrubBytes(all), map[string]bool{}
	for _, j := range jobs {
		if size == 0 || len(j.points) == 0 || ctx.Err() != nil {
			continue
		}
		since := j.points[len(j.points)-1].Head.Taken
		j.unverified = to.scrub(ctx, j.Key, func(name string) bool {
			due := !read[name] && (size <= scrubAllBytes || scrubDue(name, since, j.snap.Frozen))
			read[name] = read[name] || due
			return due
		}, r.report(ctx))
	}
}

// broken returns what is wrong with the backups of a job that cannot be restored.
func (r *Run) broken(j *job) []error {
	to, ok := r.To.(interface{ Broken(string) ([]error, error) })
	if !ok {
		return nil
	}
	list, _ := to.Broken(j.Key) // whatever needs the folder reports that
	return list
}

// damageFound is the value of Done.Damage.
func (r *Run) damageFound(j *job) error {
	if j.unverified != nil {
		return fmt.Errorf("its earlier backups could not be verified: %w", j.unverified)
	}
	broken := r.broken(j)
	if len(broken) <= j.broken {
		return nil
	}
	return fmt.Errorf("its new backup is intact, but %d of the earlier ones cannot be restored any more: %v; check the target's drive, "+
		"and put back a good copy, or give them up: %s", len(broken), broken[0], suggestDeletion(r.To, []string{j.Key + "/"}, "--damaged"))
}

func (d *Dir) scrubBytes(all []*Folder) (bytes int64) {
	for _, f := range all {
		bytes += total(f.heads)
	}
	return bytes
}

func (d *Dir) scrub(ctx context.Context, key string, selected func(string) bool, report Report) error {
	f, err := d.read(key)
	if err != nil {
		return err
	}
	for _, p := range slices.Concat(f.parents, f.Points) {
		if p.damage != nil || !selected(p.Head.Origin+" "+p.Head.Base) {
			continue
		}
		report("verifying "+filepath.Base(p.File), 0, uint64(p.Bytes))
		if err := p.verify(ctx); err != nil && !damage(err) && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("%s: %w", p.File, err)
		}
	}
	return nil
}

// scrubBytes is 0 on a server, which verifies its own drives, and may charge for downloads.
func (a *Bucket) scrubBytes([]*Folder) int64 {
	if a.Path == "" {
		return 0
	}
	return a.b.Bytes()
}

func (a *Bucket) scrub(ctx context.Context, key string, selected func(string) bool, report Report) error {
	for _, key := range a.withParents(key) {
		if err := a.b.Scrub(ctx, key, selected, func(done, total uint64) { report("verifying "+key, done, total) }); err != nil {
			return err
		}
	}
	return nil
}

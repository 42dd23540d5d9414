package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

// A restore asks which cluster is meant (B11) until a person deletes the backups that one of them
// has made since the fork (B12).

// errQuestion is the kind of the errors that ask a person to choose among clusters.
var errQuestion = errors.New("several clusters have such backups")

func questionf(format string, args ...any) error {
	return &kindError{fmt.Errorf(format, args...), errQuestion}
}

// chooseOrAsk is chooseIn, but asks if the backup has rivals. It may return a warning.
func chooseOrAsk(ctx context.Context, a Source, all []*Folder, name string, at time.Time, here string) (f *Folder, p *Point, warning string, err error) {
	k := readForks(ctx, a, all, at)
	f, p, err = chooseIn(all, name, at, here)
	if errors.Is(err, errQuestion) {
		settled := func(f *Folder) bool { return f.cluster() != here && k.handedOver(f) }
		if g, q, failed := chooseIn(slices.DeleteFunc(slices.Clone(all), settled), name, at, here); failed == nil {
			f, p, err = g, q, nil
		}
	}
	if err == nil {
		warning, err = k.confirm(Link{f, p}, name, at, here)
		err = cmp.Or(err, k.movedOn(Link{f, p}, name, at))
	}
	if errors.Is(err, errQuestion) {
		err = fmt.Errorf("%w%s", err, questionRemedy(ctx, a, here, []string{name}))
	}
	return f, p, warning, err
}

// movedOn refuses a backup in a folder that its VDI has left after a fork, unless the command has
// named the folder or the exact time. That folder keeps the old name when the VDI is renamed.
func (k *forks) movedOn(chosen Link, name string, at time.Time) (err error) {
	taken := stamp(chosen.Point.Head.Taken)
	if name == chosen.Folder.Key+"/" || taken == stamp(at) {
		return nil
	}
	for _, l := range k.lasts {
		if l.Point.Cluster() != chosen.Point.Cluster() || !k.related(l.Folder, chosen.Folder) {
			continue
		}
		if l.Folder == chosen.Folder {
			return nil
		}
		if order(l.Point.Head, chosen.Point.Head) > 0 {
			err = fmt.Errorf("cluster %s has made newer backups under the name %s: `%s` in place of the name selects them, "+
				"and `--at %s` the last one under this name", l.Point.Cluster(), l.Point.Head.Disk, backup.Quote(l.Folder.Key+"/"), taken)
		}
	}
	return err
}

// handedOver reports whether another cluster has restored a folder's last backup, and continues it
// in a folder of its own. That is so once a person has deleted the backups since the fork.
func (k *forks) handedOver(f *Folder) bool {
	return len(f.heads) > 0 && len(f.lost) == 0 &&
		slices.ContainsFunc(k.takeovers[k.root(f)], func(t takeover) bool { return t.exact && t.covers(f.heads[len(f.heads)-1]) })
}

// questionRemedy is for a restore that has to ask. It has no command that is ready to paste for the
// cluster here, whose own backups are rarely the unwanted ones.
func questionRemedy(ctx context.Context, a Source, here string, names []string) string {
	s, err := newSurvey(ctx, a)
	if err != nil {
		return ""
	}
	var list []string
	own := ""
	for _, cluster := range slices.Sorted(maps.Keys(s.last)) {
		switch d := s.offer(ctx, cluster, names); {
		case d == nil || d.Scope != SinceFork:
		case cluster != here:
			list = append(list, s.advice(d, names))
		case !slices.ContainsFunc(d.Parts, func(part *FolderPart) bool { return part.Shared && len(part.Stays) > 0 }): // or it would still be asked
			own = "; if this cluster is only a drill, give its ID " + here + " instead"
		}
	}
	if len(list) == 0 {
		return ""
	}
	return "; to end this question: " + strings.Join(list, "; ") + own
}

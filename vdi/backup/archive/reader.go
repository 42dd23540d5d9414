package archive

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/vdi/backup/flow"
)

// A reader chooses its backups once, and delivers these or fails (B10). Where it may write, it
// holds them with the notes
//
//	hold-ORIGIN-until-UNIXTIME-RANDOM[-alone]
//
// It renews them while it lives, so that those of a killed reader end by themselves.
const (
	// aloneSuffix lets runs merge the files that the backup builds on. A reader on a share omits
	// it, because it would lose its open files. A run on the file server could not know that.
	aloneSuffix = "-alone"
	// holdTerm is long, because the clocks of the reader and of the runs may differ.
	holdTerm  = 24 * time.Hour
	holdRenew = time.Hour
	// holdTimeout bounds each request, since a target that takes no writes can still be read.
	holdTimeout = 30 * time.Second
	// rereadsMax is how often a reader follows its backup after runs have changed its files.
	rereadsMax = 60
)

// holdEnd returns when a reader's hold ends. It reports false for the hold of a fill.
func holdEnd(name string) (time.Time, bool) {
	_, rest, _ := strings.Cut(name, "-until-")
	digits, _, _ := strings.Cut(rest, "-")
	seconds, err := strconv.ParseInt(digits, 10, 64)
	return time.Unix(seconds, 0), err == nil
}

// holdFor holds backups until release is called. warn may be nil.
func holdFor(ctx context.Context, a Notes, warn func(string), origins ...string) (release func()) {
	notes, err := writeHolds(ctx, a, origins)
	if err != nil && ctx.Err() == nil && warn != nil {
		warn(fmt.Sprintf("the backup cannot be marked as in use, so this command fails if a run deletes it meanwhile: %v", err))
	}
	ctx = flow.Unwatched(context.WithoutCancel(ctx))
	alive, stop := context.WithCancel(ctx)
	var renewing sync.WaitGroup
	renewing.Go(func() {
		for wait.Sleep(alive, holdRenew) == nil {
			renewed, err := writeHolds(alive, a, origins)
			if err == nil {
				eachHold(ctx, notes, a.DeleteNote)
				notes = nil
			}
			notes = append(notes, renewed...)
		}
	})
	return sync.OnceFunc(func() {
		stop()
		renewing.Wait()
		eachHold(ctx, notes, a.DeleteNote) // or else they expire
	})
}

// writeHolds returns the names of the notes, of which some may exist even after an error.
func writeHolds(ctx context.Context, a Notes, origins []string) (notes []string, err error) {
	suffix := aloneSuffix
	if d, ok := a.(interface{ shared() bool }); ok && d.shared() {
		suffix = ""
	}
	for _, origin := range origins {
		notes = append(notes, fmt.Sprintf("%suntil-%d-%s", holdOn(origin), time.Now().Add(holdTerm).Unix(), rand.Text()[:8]+suffix))
	}
	return notes, eachHold(ctx, notes, func(ctx context.Context, name string) error { return a.WriteNote(ctx, name, []byte("{}\n")) })
}

// eachHold starts no further request after a failure.
func eachHold(ctx context.Context, notes []string, do func(context.Context, string) error) error {
	g, failed := errgroup.WithContext(ctx)
	g.SetLimit(beginsMax)
	for _, name := range notes {
		g.Go(func() error {
			if failed.Err() != nil {
				return context.Cause(failed)
			}
			ctx, cancel := context.WithTimeout(ctx, holdTimeout)
			defer cancel()
			return do(ctx, name)
		})
	}
	return g.Wait()
}

// following calls read, and again with the same backups for as long as runs merge or move their
// files.
func following(ctx context.Context, a Source, links []Link, read func([]Link) error) error {
	for try := 0; ; try++ {
		err := read(links)
		// On NFS, a merge that began before the hold takes an open file away.
		if !errors.Is(err, errChanged) && !errors.Is(err, syscall.ESTALE) || try == rereadsMax {
			return err
		}
		if err := wait.Sleep(ctx, time.Duration(min(try, 1))*busyPause); err != nil {
			return err
		}
		if links, err = reread(a, links); err != nil {
			return err
		}
	}
}

// reread finds backups again.
func reread(a Source, links []Link) (now []Link, err error) {
	all, err := a.Folders()
	if err != nil {
		return nil, err
	}
	for _, l := range links {
		h := l.Point.Head
		same := func(p *Point) bool { return p.Head.Origin == h.Origin && p.Head.Taken.Equal(h.Taken) }
		i := slices.IndexFunc(all, func(f *Folder) bool {
			return f.isParent() == l.Folder.isParent() && slices.ContainsFunc(f.Points, same)
		})
		if i < 0 {
			return nil, missingf("the backup of %s was deleted or damaged after this command had chosen it", stamp(h.Taken))
		}
		now = append(now, Link{all[i], all[i].Points[slices.IndexFunc(all[i].Points, same)]})
	}
	return now, nil
}

package replica

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
)

var jobNames = [...]string{Collect: "collect", Transfer: "transfer", Encode: "encode", repair: "repair", regain: "regain"}

// Each state of a group, against each job.
func TestWhatKeepsABackgroundEntryFromItsNumber(t *testing.T) {
	const key = objstore.Key(1 << 32)
	busyDrive := new(peerDrive)
	busyDrive.wait.Store(true)
	later, low := errLater, errLow
	for _, c := range []struct {
		state string
		set   func(*leading)
		want  [len(jobRules)]error // collect, transfer, encode, repair, regain
	}{
		{"at rest", func(*leading) {}, [...]error{nil, nil, nil, nil, nil}},
		{"too few copies", func(l *leading) { l.namesGone = true }, [...]error{low, low, low, nil, nil}},
		{"resigning", func(l *leading) {
			l.change = &change{}
			l.change.To = 1
		}, [...]error{nil, later, later, nil, later}},
		{"a silent member", func(l *leading) { l.members = []*member{{membership: suspected}} }, [...]error{nil, later, later, nil, nil}},
		{"a hand-over", func(l *leading) { l.handTo = 1 }, [...]error{later, later, later, nil, later}},
		{"the object is paused", func(l *leading) { l.pauses = map[objstore.Key]int{key: 1} }, [...]error{later, later, later, later, later}},
		{"another object is paused", func(l *leading) { l.pauses = map[objstore.Key]int{key + 1: 1} }, [...]error{nil, nil, nil, nil, nil}},
		{"a move between drives", func(l *leading) { l.local.move = &move{paused: true} }, [...]error{later, later, later, later, later}},
		{"a short tail", func(l *leading) { l.log.tail = make([]*entry, jobTailMax-1) }, [...]error{nil, nil, nil, nil, nil}},
		{"a long tail", func(l *leading) { l.log.tail = make([]*entry, jobTailMax) }, [...]error{later, later, later, nil, later}},
		{"a full tail", func(l *leading) { l.log.tail = make([]*entry, tailMax) }, [...]error{later, later, later, errNoRoom, later}},
		{"a busy drive", func(l *leading) { l.members = []*member{{membership: inSync, room: busyDrive}} }, [...]error{nil, nil, later, nil, later}},
		{"a disputed object", func(l *leading) {
			l.agree.Differences = []state.Difference{{Layers: []state.LostLayer{{Root: key.Root(), Index: key.Index()}}}}
		}, [...]error{nil, nil, low, nil, nil}},
		{"too few copies and a paused object", func(l *leading) {
			l.namesGone, l.pauses = true, map[objstore.Key]int{key: 1}
		}, [...]error{low, low, low, later, later}},
	} {
		synctest.Test(t, func(t *testing.T) {
			lone := newLone(t, 1, true)
			// A group that the engine does not know, so that no tick meets these states.
			l := &leading{group: newGroup(lone.Engine, lone.g.id), handTo: state.NoNode}
			l.local.store, l.agree = lone.first, &state.Group{}
			l.mu.Lock()
			defer l.mu.Unlock()
			c.set(l)
			for job, want := range c.want {
				if got := l.judgeJob(Job(job), key); got != want {
					t.Errorf("%s, %s: %v, want %v", c.state, jobNames[job], got, want)
				}
			}
		})
	}
}

func TestHowLongEachJobWaits(t *testing.T) {
	const deadline = time.Hour
	patience := [...]time.Duration{Collect: 0, Transfer: deadline, Encode: 8 * time.Second, repair: 5 * time.Second}
	for job, want := range patience {
		for _, cause := range []error{errLater, errAsked} {
			want, wantErr := want, errLater
			switch {
			case Job(job) == Transfer:
				wantErr = context.DeadlineExceeded
			case cause == errAsked && Job(job) != Encode:
				want, wantErr = 0, errAsked
			}
			synctest.Test(t, func(t *testing.T) {
				tenure, began := newLone(t, 1, true).g.served().tenure, time.Now()
				ctx, cancel := context.WithTimeout(t.Context(), min(2*want+time.Second, time.Minute))
				defer cancel()
				err := tenure.Append(ctx, Change{Job: Job(job), Number: func(Tx) error { return cause }})
				if took := time.Since(began); !errors.Is(err, wantErr) || took != min(want, time.Minute) {
					t.Errorf("%s after %q: %v after %v", jobNames[job], cause, err, took)
				}
			})
		}
	}
}

func TestAppendNumbersAfterAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lone := newLone(t, 1, true)
		l := lone.g.served()
		resume, err := l.tenure.pause(t.Context(), 0)
		if err != nil {
			t.Fatal(err)
		}
		var watched, lsn uint64
		defer l.tenure.Watch(func(en *objstore.Entry) { watched = en.Number.LSN })()
		c := Change{Job: Transfer, Valid: func(View) error { return errCopyOver }, Number: func(tx Tx) (err error) {
			lsn, err = tx.Number(objstore.Entry{Kind: objstore.KindNoop})
			return err
		}}
		if err := l.tenure.Append(t.Context(), c); err != errCopyOver {
			t.Errorf("a change that is not valid: %v", err)
		}

		c.Valid = nil
		before, began := l.tenure.State().Last, time.Now()
		time.AfterFunc(time.Second, resume)
		err = errors.Join(l.tenure.Append(t.Context(), c), l.tenure.Flush(t.Context()))
		if s := l.tenure.State(); err != nil || time.Since(began) < time.Second || lsn != before+1 || watched != lsn || s.Durable != lsn {
			t.Errorf("%v after %v: entry %d follows %d, %d was watched, %d is durable", err, time.Since(began), lsn, before, watched, s.Durable)
		}

		lone.Close()
		if err := l.tenure.Append(t.Context(), c); err != ErrNotPrimary {
			t.Errorf("after the tenure: %v", err)
		}
	})
}

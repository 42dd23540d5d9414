package wire

import "slices"

// Flusher is something with queued output: a connection to a peer or an NBD client.
type Flusher interface{ Flush() }

// Committer is a journal, which writes all that was staged with one write(2). It tells those
// concerned of a failure itself.
type Committer interface{ Commit() error }

// Behind is a disk that begins to write large data long before it is asked to sync. Commit wakes a
// goroutine that does it. CommitHere leaves it to its caller, who calls WriteBehind later.
type Behind interface {
	Committer
	CommitHere() error
	WriteBehind()
}

// Replaceable is a journal that is written faster by a goroutine that can be replaced.
type Replaceable interface {
	// CommitOrReplace is Commit. If the disk fails during the caller's write, it starts successor
	// in a new goroutine, and returns false once that write returns.
	CommitOrReplace(successor func()) bool
}

// Finisher waits for the journals' write: then it acknowledges entries, or advances the commit
// point. upTo is the number that it was registered with.
type Finisher interface{ Finish(b *Batch, upTo uint64) }

type finish struct {
	f    Finisher
	upTo uint64
}

// Syncer is a disk. It must be comparable, since a batch asks each disk once.
type Syncer interface {
	// Sync makes durable all that is staged, and then tells everybody in the list, from another
	// goroutine.
	Sync(list []Synced)
}

// Synced waits for a disk. It is called without any lock held. err is what ended the disk.
type Synced interface{ Synced(err error, b *Batch) }

type syncing struct {
	s    Syncer
	list []Synced
}

// Completer tells somebody the outcome of a request. It is called without any lock held, and may
// submit more to the same batch.
type Completer interface{ Complete(b *Batch) }

// Batch schedules what a handful of requests needs, so that all of them together cost one
// write to each journal, one to each connection, and one sync of each disk.
//
// Whoever handles requests asks a Batch for things to be done, and ends the Batch when no request
// is left at hand:
//
//	End:  ┌▶ send what is queued ─▶ write the journals ─▶ Finish ─▶ Complete ─┐
//	      └──────────────── as long as these ask for more ────────────────────┘
//	      ─▶ send the rest ─▶ ask the disks to sync ─▶ begin with large writes
//
// Peers get their entries first, so that they work while our journal is written.
//
// One goroutine owns a Batch. The zero value is ready for use, and so is one that was ended.
type Batch struct {
	// Patient says that the owner serves a single program, and has time for the disk once that
	// has its answer. Set it before the first use.
	Patient bool

	journals  []Committer
	behind    []Behind
	finishers []finish
	done      []Completer
	syncs     []syncing
	flushers  []Flusher

	read int // bytes that wait for the end of the batch

	finishing  []finish
	completing []Completer
}

// Journal has c written at the end of the batch.
func (b *Batch) Journal(c Committer) {
	if !slices.Contains(b.journals, c) {
		b.journals = append(b.journals, c)
	}
}

// Behind has the disk begin with a large write that was staged. A patient owner does it at the end
// of the batch, when all else is done; for others the disk's own goroutine does.
func (b *Batch) Behind(w Behind) {
	if b.Patient && !slices.Contains(b.behind, w) {
		b.behind = append(b.behind, w)
	}
}

// Finish has f called with upTo after the journals' write.
func (b *Batch) Finish(f Finisher, upTo uint64) {
	// Only the latest are compared: it does no harm to call f twice.
	for i := len(b.finishers) - 1; i >= 0 && i >= len(b.finishers)-8; i-- {
		if b.finishers[i].f == f {
			b.finishers[i].upTo = max(b.finishers[i].upTo, upTo)
			return
		}
	}
	b.finishers = append(b.finishers, finish{f, upTo})
}

// Sync has d told when all that is staged at the end of the batch is durable on s.
func (b *Batch) Sync(s Syncer, d Synced) {
	for i := range b.syncs {
		if b.syncs[i].s == s {
			b.syncs[i].list = append(b.syncs[i].list, d)
			return
		}
	}
	b.syncs = append(b.syncs, syncing{s, []Synced{d}})
}

// Complete has c called when no lock is held.
func (b *Batch) Complete(c Completer) { b.done = append(b.done, c) }

// Read notes that the answer to a read, of so many bytes, waits for the end of the batch.
func (b *Batch) Read(bytes int) { b.read += max(bytes, ripeBytes/ripeReads) }

// So many bytes or reads are enough for a client to work on while the next ones are fetched. With a
// whole deep queue in one batch, the client and the node would take turns (bench randread-32,
// seqread-1m). Smaller batches cost more wake-ups (bench seqread-128k).
const ripeBytes, ripeReads = 512 << 10, 8

// ripe reports that the batch should end although more requests are at hand.
func (b *Batch) ripe() bool { return b.read >= ripeBytes && len(b.journals) == 0 }

// Flush has f flushed at the end of the batch.
func (b *Batch) Flush(f Flusher) {
	if !slices.Contains(b.flushers, f) {
		b.flushers = append(b.flushers, f)
	}
}

// End does all that was asked for, in the order that the package's drawing shows.
func (b *Batch) End() { b.EndOrReplace(nil) }

// EndOrReplace is End for an owner that holds no lock, and that a hung disk may keep for ever. Then
// successor, unless nil, is started in a new goroutine. It owns the batch, and has to end it. A
// caller that gets false was replaced, and must touch nothing.
func (b *Batch) EndOrReplace(successor func()) bool {
	for len(b.journals)+len(b.finishers)+len(b.done) > 0 {
		if len(b.journals) > 0 {
			b.flush()
			for i, c := range b.journals {
				b.journals[i] = nil
				if c != nil && !b.commit(c, successor) {
					return false
				}
			}
			b.journals = b.journals[:0]
		}
		b.finishing, b.finishers = b.finishers, b.finishing[:0]
		for i, f := range b.finishing {
			b.finishing[i] = finish{}
			f.f.Finish(b, f.upTo)
		}
		b.completing, b.done = b.done, b.completing[:0]
		for i, c := range b.completing {
			b.completing[i] = nil
			c.Complete(b)
		}
	}
	b.flush()
	b.read = 0
	for i, x := range b.syncs {
		b.syncs[i] = syncing{}
		x.s.Sync(x.list)
	}
	b.syncs = b.syncs[:0]
	for i, c := range b.behind {
		c.WriteBehind()
		b.behind[i] = nil
	}
	b.behind = b.behind[:0]
	return true
}

// commit writes a journal. Its groups see an error when they finish. It returns false if the caller
// was replaced.
func (b *Batch) commit(c Committer, successor func()) bool {
	for _, w := range b.behind {
		if w == c {
			w.CommitHere()
			return true
		}
	}
	if r, ok := c.(Replaceable); ok && successor != nil {
		return r.CommitOrReplace(successor)
	}
	c.Commit()
	return true
}

func (b *Batch) flush() {
	for i, f := range b.flushers {
		f.Flush()
		b.flushers[i] = nil
	}
	b.flushers = b.flushers[:0]
}

// Package fill copies a source into a layer whose VDI is in use already (docs/design/fills.md).
//
//	nodes ──wanted objects──▶ Filler ──▶ a goroutine for each, wantedMax at a time
//	                            │
//	                            └─ a job for each fill: session ─▶ workers, in order ─▶ reports
//
// Wanted objects come first: while one is read from the source, the background's transfers pause.
// The cluster map has all progress, so any process can continue a fill.
package fill

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/vdi/backup/flow"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

const (
	// wantedMax bounds the wanted objects that are fetched at once, and so their memory.
	wantedMax = 16
	// A background transfer pauses for at most yieldMax at a time, so that no server takes it for
	// dead. It continues yieldLinger after the last wanted object: guests often ask for another.
	yieldMax    = 2 * time.Second
	yieldLinger = 100 * time.Millisecond
	yieldPoll   = 10 * time.Millisecond
	// An interrupted Filler goes on for up to restWait if at most restMax bytes are left.
	restMax  = 16 * client.ObjectSize
	restWait = 3 * time.Second
)

var (
	// ErrDamaged says that the source cannot supply an object, however often it is asked.
	ErrDamaged = errors.New("the source is damaged")
	// ErrChanged says that the source no longer has the data that the fill began with.
	ErrChanged = errors.New("the source has changed")
	// ErrDeleted says that no VDI needs the fill any more.
	ErrDeleted = errors.New("it was deleted before its data was complete")
)

// Source is the data of one fill. Its functions are called concurrently. Errors other than
// ErrDamaged and ErrChanged count as passing.
type Source struct {
	// These are as in state.Fill.
	Name, Identity string
	Options        []string

	// Data are the objects that may differ from the layer's parent, or from zeros if it has none.
	Data state.Ranges
	// Read returns the client.ObjectSize bytes of an object. It keeps no reference to them.
	// They also come with the error unreadable.
	Read func(ctx context.Context, object uint32) ([]byte, error)
	// Changes is nil unless the layer is a clone. It is like Read, but leaves out the blocks that
	// are the parent's.
	Changes func(ctx context.Context, object uint32) (data []byte, inherited []bool, err error)
	// Open says whether the bytes are ciphertext, or which keys encrypt them.
	Open client.OpenOptions

	replaces string // as in state.OpenFill
}

// Pending is Data in as many ranges as a state.Fill takes. It closes the smallest gaps for that.
func (s *Source) Pending() (pending state.Ranges) {
	if len(s.Data) <= state.RangesMax {
		return s.Data
	}
	starts := make([]int, len(s.Data)-1) // of the ranges that follow a gap
	for i := range starts {
		starts[i] = i + 1
	}
	gap := func(i int) uint64 { return s.Data[i][0] - s.Data[i-1][1] }
	slices.SortStableFunc(starts, func(a, b int) int { return cmp.Compare(gap(b), gap(a)) })
	first := 0
	for _, i := range append(slices.Sorted(slices.Values(starts[:state.RangesMax-1])), len(s.Data)) {
		pending, first = append(pending, [2]uint64{s.Data[first][0], s.Data[i-1][1]}), i
	}
	return pending
}

// Options configure a Filler.
type Options struct {
	// Jobs is how many fills proceed in the background at a time; 0: one.
	Jobs int
	// Bandwidth limits the background, in bytes of the source per second; 0: it has no limit.
	Bandwidth int64
	// Warn, if not nil, is told what keeps a fill from making progress. It may be called
	// concurrently.
	Warn func(text string)
}

// Progress is the state of all fills of a Filler.
type Progress struct {
	Done, Total uint64        // bytes
	Left        time.Duration // 0: not known yet
	Wanted      int           // objects that requests have waited for
	LongestWait time.Duration // from a node's notice until such an object was stored
}

// Filler fills any number of layers through one client.
type Filler struct {
	cluster    staging.Cluster
	o          Options
	caller     context.Context
	ctx        context.Context // ends with it, after finishRest
	background context.Context // with the bandwidth limit, and yielding to wanted objects
	stop       context.CancelFunc
	turns      *semaphore.Weighted // of the background
	slots      *semaphore.Weighted // of wanted objects
	started    chan struct{}       // closed when the background may begin
	running    sync.WaitGroup      // the jobs
	watching   sync.WaitGroup

	mu       sync.Mutex // guards what follows, and the jobs' fields
	jobs     map[state.VidGen]*job
	since    time.Time // when the background began
	fetched  uint64    // objects since then
	urgent   int       // wanted objects that are being read
	lastRead time.Time // of a wanted object
	waits    Progress
}

// New makes a Filler, which works until ctx ends. The caller must call Wait.
func New(ctx context.Context, c staging.Cluster, o Options) *Filler {
	f := &Filler{cluster: c, o: o, jobs: map[state.VidGen]*job{}, started: make(chan struct{}),
		turns: semaphore.NewWeighted(int64(max(o.Jobs, 1))), slots: semaphore.NewWeighted(wantedMax)}
	own, stop := context.WithCancelCause(context.WithoutCancel(ctx))
	f.ctx, f.stop = own, func() { stop(nil) }
	f.caller = ctx
	f.watching.Go(func() {
		select {
		case <-ctx.Done():
			f.finishRest()
			stop(context.Cause(ctx))
		case <-own.Done():
		}
	})
	if f.background = f.ctx; o.Bandwidth > 0 {
		f.background = flow.Limit(f.ctx, o.Bandwidth)
	}
	f.watching.Go(func() { c.Client.WatchWanted(f.ctx, f.want) })
	return f
}

// finishRest delays an interruption if the fills are nearly complete. Otherwise guests would wait
// for another command, which has next to nothing to do.
func (f *Filler) finishRest() {
	select {
	case <-f.started:
		if p := f.Progress(); f.o.Bandwidth == 0 && p.Total-p.Done <= restMax {
			wait.Sleep(f.ctx, restWait)
		}
	default:
	}
}

// Add takes a fill over from whatever process had it, and serves its wanted objects from now on.
// Unless Add fails, ended is called with the outcome: nil when the layer is complete.
func (f *Filler) Add(layer *state.VDI, src *Source, ended func(error)) error {
	j := &job{f: f, layer: layer, src: src, total: layer.Fill.Total, busy: map[uint32]*task{}, strikes: map[uint32]int{}}
	if err := j.open(); err != nil {
		return err
	}
	f.mu.Lock()
	f.jobs[state.VidGen{Vid: layer.Vid, Gen: layer.Gen}] = j
	f.mu.Unlock()
	f.running.Go(func() { ended(j.run()) })
	return nil
}

// Wait starts the background, and returns when all fills have ended. Add must not be called any
// more.
func (f *Filler) Wait() {
	f.mu.Lock()
	f.since = time.Now()
	f.mu.Unlock()
	if f.caller.Err() == nil {
		close(f.started)
	}
	f.running.Wait()
	f.stop()
	f.watching.Wait()
}

// Progress says how far the fills are.
func (f *Filler) Progress() Progress {
	f.mu.Lock()
	defer f.mu.Unlock()
	p, left := f.waits, uint64(0)
	for _, j := range f.jobs {
		p.Total += j.total * client.ObjectSize
		left += j.pending.Without(j.done).Count() * client.ObjectSize
	}
	if p.Done = p.Total - left; f.rate() > 0 {
		p.Left = time.Duration(min(left/f.rate(), 1<<32)+1) * time.Second
	}
	return p
}

// rate is in bytes per second. mu is held.
func (f *Filler) rate() uint64 {
	if f.since.IsZero() {
		return 0
	}
	return uint64(float64(f.fetched*client.ObjectSize) / max(time.Since(f.since).Seconds(), 1))
}

func (f *Filler) want(layer state.VidGen, object uint32) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if j := f.jobs[layer]; j != nil {
		j.want(object)
	}
}

// readUrgently has the background pause while read runs.
func (f *Filler) readUrgently(read func()) {
	f.mu.Lock()
	f.urgent++
	f.mu.Unlock()
	read()
	f.mu.Lock()
	f.urgent, f.lastRead = f.urgent-1, time.Now()
	f.mu.Unlock()
}

// yield pauses a transfer of the background.
func (f *Filler) yield(ctx context.Context) error {
	for end := time.Now().Add(yieldMax); time.Now().Before(end); {
		f.mu.Lock()
		free := f.urgent == 0 && time.Since(f.lastRead) >= yieldLinger
		f.mu.Unlock()
		if free {
			break
		}
		if err := wait.Sleep(ctx, yieldPoll); err != nil {
			return err
		}
	}
	return nil
}

package objstore

import (
	"sync"
	"sync/atomic"
	"time"
)

// checkpointWorkers is how many objects a checkpoint in a hurry writes at once. Each may have to
// wait for the drive: to open its file, or to read the journal back.
const checkpointWorkers = 4

// writeWave writes and syncs one wave of what is left.
func (c *checkpoint) writeWave() error {
	c.hurried = c.lead() < -lagMax
	wave := c.nextWave()
	if err := c.eachPlan(wave, (*plan).write); err != nil {
		return err
	}
	var late []*plan
	var requests int64
	for _, p := range wave {
		requests += p.requests
		if p.tablesLate() {
			late = append(late, p)
		}
	}
	began := time.Now()
	if len(late) > 0 {
		if err := c.s.syncPlans(late); err != nil {
			return err
		}
		if err := c.eachPlan(late, (*plan).writeTables); err != nil {
			return err
		}
	}
	err := c.s.syncPlans(wave)
	c.s.checkpoints.speed.measured(requests, time.Since(began))
	for _, p := range wave {
		p.snap.free()
	}
	return err
}

// nextWave begins as many plans as fit into a wave. Only the last can be larger than a wave.
func (c *checkpoint) nextWave() []*plan {
	first, requests := c.written, int64(0)
	bytesMax, filesMax := c.waveMax(), max(1, c.s.openFilesMax()/2)
	c.requestsMax = c.waveRequestsMax()
	for bytes := 0; c.written < len(c.plans) && bytes < bytesMax && c.written-first < filesMax && requests < c.requestsMax; c.written++ {
		p := c.plans[c.written]
		p.begin(c)
		bytes += p.bytes()
		requests += p.requestsAtMost()
	}
	return c.plans[first:c.written]
}

// eachPlan has the workers do a step of all plans, and returns an error if any failed. The step may
// be repeated.
func (c *checkpoint) eachPlan(plans []*plan, step func(*plan, *checkpoint, *planBuffer) error) error {
	return c.s.withReserve(func() error {
		var next atomic.Int64
		var failed atomic.Pointer[error]
		work := func(buf *planBuffer) {
			for i := next.Add(1) - 1; i < int64(len(plans)) && failed.Load() == nil; i = next.Add(1) - 1 {
				if err := step(plans[i], c, buf); err != nil {
					failed.Store(&err)
				}
			}
		}
		buffers := &c.s.checkpoints.buffers
		var wg sync.WaitGroup
		for i := 1; c.hurried && i < min(len(buffers), len(plans)); i++ {
			wg.Go(func() { work(buffers.get(i)) })
		}
		work(buffers.get(0))
		wg.Wait()
		if err := failed.Load(); err != nil {
			return *err
		}
		return nil
	})
}

// planBuffers has the memory of each worker, from its first use on.
type planBuffers [checkpointWorkers]*planBuffer

func (b *planBuffers) get(worker int) *planBuffer {
	if b[worker] == nil {
		b[worker] = new(planBuffer)
	}
	return b[worker]
}

// readBackBytes is the piece in which a checkpoint reads the journal back from the drive.
const readBackBytes = 512 << 10

// readBack reads journaled bytes. A checkpoint needs all of the journal, but in the order of the
// objects. So it has the kernel fetch the whole piece around a block, in case the page cache has
// lost it. It asks once for each piece: a cache that is too small would lose the piece again.
func (c *checkpoint) readBack(at uint32, b []byte) error {
	j := c.s.journal
	if seg, off := j.locate(at); seg != nil {
		off -= off % readBackBytes
		if _, fetched := c.fetched.LoadOrStore(j.physical(seg, off), nil); !fetched {
			_ = seg.f.WillRead(off, readBackBytes) // what it does not do, the read does
		}
	}
	return j.read(at, b, false)
}

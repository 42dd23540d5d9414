package objstore

import (
	"fmt"
	"sync/atomic"
	"time"
)

const (
	openingTick     = time.Second // between two calls of Config.OnOpening
	openingLogTicks = 5           // between two lines in the log
)

// opening is how far Open has come.
type opening struct {
	step        atomic.Pointer[string]
	done, total atomic.Int64 // of the step's work; no total: unknown
}

func (o *opening) begin(step string) {
	o.total.Store(0)
	o.done.Store(0)
	o.step.Store(&step)
}

func (s *Store) describeOpening() string {
	step, done, total := *s.opening.step.Load(), s.opening.done.Load(), s.opening.total.Load()
	if run := s.checkpoints.progress.Load(); run != nil {
		step, done, total = "writing a checkpoint", run.done.Load(), run.total
	}
	if total <= 0 {
		return step
	}
	return fmt.Sprintf("%s, %d%% done", step, min(100, 100*done/total))
}

// reportOpening reports the progress of Open until stop is called. A quick start reports nothing.
func (s *Store) reportOpening() (stop func()) {
	ended := make(chan struct{})
	go func() {
		ticker := time.NewTicker(openingTick)
		defer ticker.Stop()
		for tick := 1; ; tick++ {
			select {
			case <-ended:
				return
			case <-ticker.C:
			}
			now := s.describeOpening()
			if s.cfg.OnOpening != nil {
				s.cfg.OnOpening(now)
			}
			if tick%openingLogTicks == 0 {
				s.log.Info("opening a drive", "dir", s.cfg.Dir, "progress", now)
			}
		}
	}()
	return func() { ended <- struct{}{} }
}

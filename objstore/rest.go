package objstore

import "time"

// isAhead says that a checkpoint may rest: nobody waits for it, and at this rate it is done before
// the next one is due, by time, by what was journaled since its cut, and by the objects that have
// changed since.
func (c *checkpoint) isAhead() bool {
	s, all := c.s, c.s.checkpoints
	if all.waiting.Load() > 0 || all.atOnce.Load() || s.journal.full() || s.Space().NearFull {
		return false
	}
	if c.progress.awaited.Load() || c.progress.excess(s.journal.sinceCut(c.cut)) > 0 {
		return false
	}
	room := (s.cfg.JournalBytesMax - s.cfg.CheckpointBytes) / 2
	return float64(c.written)/float64(len(c.plans)) > max(
		time.Since(c.began).Seconds()/s.cfg.CheckpointInterval.Seconds(),
		float64(s.journal.sinceCut(c.cut))/float64(room),
		float64(all.large.Load())/float64(s.cfg.CheckpointBytes),
		float64(all.objects.Load()-int64(len(c.plans)))/float64(s.changedObjectsMax()))
}

const (
	restTimes = 4 // as long as the wave before it took
	restMax   = time.Second
)

// rest leaves the disk and the processors to clients between two waves, if the
// checkpoint is ahead: without that they feel each one as a second or two in
// which they get a third of what they had.
func (c *checkpoint) rest(wave time.Duration) {
	select {
	case <-c.s.checkpoints.hurry: // from a time when none rested
	default:
	}
	if !c.isAhead() {
		return
	}
	t := time.NewTimer(min(restTimes*wave, restMax))
	defer t.Stop()
	select {
	case <-t.C:
	case <-c.s.checkpoints.hurry:
	case <-c.s.disk.ended:
	}
}

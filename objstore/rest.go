package objstore

import "time"

// lead is the share of its objects by which a checkpoint is ahead of its schedule. It has to be
// done before the next one is due: by time, by what was journaled since its cut, and by the objects
// that have changed since. The lead is negative if it is behind, and -1 if somebody waits for it.
func (c *checkpoint) lead() float64 {
	s, all := c.s, c.s.checkpoints
	if all.waiting.Load() > 0 || all.atOnce.Load() || s.journal.full() || s.Space().NearFull {
		return -1
	}
	if c.progress.awaited.Load() || c.progress.excess(s.budgetUsed(c.progress)) > 0 {
		return -1
	}
	room := (s.cfg.JournalBytesMax - s.cfg.CheckpointBytes) / 2
	return float64(c.written)/float64(len(c.plans)) - max(
		time.Since(c.began).Seconds()/s.cfg.CheckpointInterval.Seconds(),
		float64(s.journal.sinceCut(c.cut))/float64(room),
		float64(all.large.Load())/float64(s.cfg.CheckpointBytes),
		float64(all.objects.Load()-int64(len(c.plans)))/float64(s.changedObjectsMax()))
}

// lagMax is how far a checkpoint may fall behind before it hurries. Beside a steady writer, each
// rest leaves it a little behind. Catching up in a hurry would make the slowest 1 % of the writes
// take 1.4 times as long (bench --ring sustained-32).
const lagMax = 1.0 / 8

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
	if c.lead() <= 0 {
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

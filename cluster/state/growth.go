package state

import (
	"slices"
	"time"
)

// GrowthWindow is how far back the map keeps samples of the space in use.
const GrowthWindow = 7 * 24 * time.Hour

// samplesMax bounds the history however often samples are proposed.
const samplesMax = 64

// SpaceSample says how much the cluster stored at one time. Forecasts rest on these.
type SpaceSample struct {
	Time time.Time `json:"time"`
	// Bytes are those of VDIs with all their copies, by the drive class of their pools.
	Bytes map[string]uint64 `json:"bytes,omitempty"`
}

// RecordSpace adds a sample with the command's time. The leader's node proposes it.
type RecordSpace struct{ Bytes map[string]uint64 }

func (e *edit) recordSpace(c *RecordSpace) *Error {
	if len(c.Bytes) > poolsMax {
		return refuse(Invalid, "record space: %d classes, allowed are %d", len(c.Bytes), poolsMax)
	}
	// Samples from the future were taken by a wrong clock, or this one is.
	list := slices.DeleteFunc(slices.Clone(e.m.SpaceHistory), func(s SpaceSample) bool {
		return !s.Time.Before(e.now) || e.now.Sub(s.Time) > GrowthWindow
	})
	sample := SpaceSample{Time: e.now}
	if len(c.Bytes) > 0 {
		sample.Bytes = c.Bytes
	}
	e.m.SpaceHistory = append(list[max(0, len(list)-samplesMax+1):], sample)
	return nil
}

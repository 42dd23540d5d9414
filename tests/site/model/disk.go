// Package model says what a guest may see: which contents its disk may have, now or at an earlier
// time, and for how long its requests may wait. It does no I/O and reads no clock.
package model

import (
	"fmt"
	"slices"
	"time"
)

// memory is how long a disk remembers contents that are gone. Copies are checked sooner.
const memory = 30 * time.Minute

// A version is what one write has put into one block.
//
//	          a later write is done,                 a flush is done
//	          or another version is read
//	possible ---------------------------> hidden --------------------> gone
//	         <---------------------------
//	                   Crash
//
// A running guest may read only possible versions. A snapshot may also have hidden ones, because it
// holds what a power cut would have left.
type version struct {
	stamp  uint32
	hidden bool
	since  time.Time // when its write was issued
	gone   time.Time // zero until then
}

// Disk is the history of one guest's disk, which begins as zeros. The guest issues one request at
// a time. A Disk is not safe for concurrent use.
type Disk struct {
	blocks    [][]*version // oldest first
	unflushed []*version   // the hidden ones
}

func (d *Disk) versions(block int) []*version {
	for block >= len(d.blocks) {
		d.blocks = append(d.blocks, []*version{{stamp: Zeros}})
	}
	return d.blocks[block]
}

// Write records that a write was issued. Until done is called, the blocks may have the old or the
// new contents. A write that fails, or whose guest ends, is never done.
func (d *Disk) Write(now time.Time, first int, stamps Image) (done func()) {
	written := make([]*version, len(stamps))
	for i, stamp := range stamps {
		written[i] = &version{stamp: stamp, since: now}
		recent := slices.DeleteFunc(d.versions(first+i), func(v *version) bool { return v.goneBy(now.Add(-memory)) })
		d.blocks[first+i] = append(recent, written[i])
	}
	return func() {
		for i, w := range written {
			d.hide(first+i, func(v *version) bool { return v != w })
		}
	}
}

// Replace is a Write of the whole disk, as a rollback or a restore is.
func (d *Disk) Replace(now time.Time, image Image) (done func()) {
	whole := make(Image, max(len(image), len(d.blocks)))
	copy(whole, image)
	return d.Write(now, 0, whole)
}

func (d *Disk) hide(block int, chosen func(*version) bool) {
	for _, v := range d.blocks[block] {
		if !v.hidden && chosen(v) {
			v.hidden = true
			d.unflushed = append(d.unflushed, v)
		}
	}
}

// Flushed records that a flush is done.
func (d *Disk) Flushed(now time.Time) {
	for _, v := range d.unflushed {
		v.gone = now
	}
	d.unflushed = nil
}

// Crash records that the guest has ended. Each write since its last flush may be lost.
func (d *Disk) Crash() {
	for _, v := range d.unflushed {
		v.hidden = false
	}
	d.unflushed = nil
}

// Read judges what the guest has read. If several versions were possible, the guest must read the
// same one from now on.
func (d *Disk) Read(first int, stamps Image) error {
	for i, stamp := range stamps {
		if err := d.judge(first+i, stamp, func(v *version) bool { return !v.hidden }); err != nil {
			return err
		}
		d.hide(first+i, func(v *version) bool { return v.stamp != stamp })
	}
	return nil
}

// Copy judges a snapshot, a backup or a mirror's copy that was taken between two times.
func (d *Disk) Copy(from, to time.Time, image Image) error {
	existed := func(v *version) bool { return !v.since.After(to) && !v.goneBy(from) }
	for block := range max(len(image), len(d.blocks)) {
		if err := d.judge(block, image.at(block), existed); err != nil {
			return err
		}
	}
	return nil
}

func (v *version) goneBy(t time.Time) bool { return !v.gone.IsZero() && v.gone.Before(t) }

func (d *Disk) judge(block int, stamp uint32, allowed func(*version) bool) error {
	versions := d.versions(block)
	if slices.ContainsFunc(versions, func(v *version) bool { return v.stamp == stamp && allowed(v) }) {
		return nil
	}
	found, want := "data that its guest has not written there", []string{}
	for _, v := range versions {
		if v.stamp == stamp {
			found = v.String()
		}
		if allowed(v) {
			want = append(want, v.String())
		}
	}
	return fmt.Errorf("block %d has %s (stamp %d), instead of one of %q", block, found, stamp, want)
}

func (v *version) String() string {
	const clock = "15:04:05.000"
	text := fmt.Sprintf("write %d", v.stamp)
	if v.stamp == Zeros {
		text = "zeros"
	}
	if !v.since.IsZero() {
		text += " from " + v.since.Format(clock)
	}
	if !v.gone.IsZero() {
		text += " until " + v.gone.Format(clock)
	}
	return text
}

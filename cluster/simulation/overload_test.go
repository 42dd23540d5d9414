package simulation

import "time"

// loss has one machine's link lose packets.
func (d *driver) loss() {
	m, percent := d.machine(), 1+d.r.IntN(20)
	d.w.event("%s loses %d %% of its packets", m.Host, percent)
	d.w.Net.Lose(m.Host, percent)
	d.undo = append(d.undo, func() {
		d.w.event("%s loses no packets", m.Host)
		d.w.Net.Lose(m.Host, 0)
	})
}

// bandwidth limits one machine's link to between 2 and 64 Mbit/s.
func (d *driver) bandwidth() {
	m, mbit := d.machine(), 2<<d.r.IntN(6)
	d.w.event("the link of %s carries %d Mbit/s", m.Host, mbit)
	d.w.Net.Slow(m.Host, mbit*1e6/8)
	d.undo = append(d.undo, func() {
		d.w.event("the link of %s has no limit", m.Host)
		d.w.Net.Slow(m.Host, 0)
	})
}

// slowLogs has most raft logs take long for each write, as on overloaded drives.
func (d *driver) slowLogs() {
	for _, m := range d.present() {
		if d.r.IntN(4) == 0 {
			continue
		}
		takes := time.Duration(50+d.r.IntN(2450)) * time.Millisecond
		d.w.event("each write of the raft log of %s takes %v", m.Host, takes)
		m.Log().Slow(func() time.Duration { return takes })
	}
	time.Sleep(time.Duration(2+d.r.IntN(10)) * time.Second)
	d.w.event("the raft logs are fast")
	for _, m := range d.present() {
		m.Log().Slow(nil)
	}
}

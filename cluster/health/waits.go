package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/units"
)

// Waiting says what requests to one disk wait for that have waited for more than 10 s. Primaries
// know it of the requests that they have, and nodes of those that their NBD clients sent.
type Waiting struct {
	Node string `json:"node"`           // address of the one who says so
	Disk string `json:"disk,omitempty"` // the VDI's name
	// copies, replicas, takeover, handover, snapshot, resync, disk, lease, primary, answer,
	// service, session, memory, resent, fill
	For     string   `json:"for"`
	Nodes   []string `json:"nodes,omitempty"`  // addresses of those who are waited for
	Detail  string   `json:"detail,omitempty"` // what the node said that is waited for
	Reads   int      `json:"reads"`
	Writes  int      `json:"writes"`
	Flushes int      `json:"flushes"`
	Groups  []uint32 `json:"groups,omitempty"`
	Seconds int      `json:"seconds"` // the longest of them
}

// findWaits makes one finding of all waits.
func (v *View) findWaits(waits []Waiting) {
	if len(waits) == 0 {
		return
	}
	f := Finding{Key: Key{Code: RequestsWait}, Text: waits[0].Text(), Remedies: Advice("check the node that the requests wait for, its drives and its network")}
	if waits[0].For == "fill" {
		f.Remedies = Advice("check the source that `sheep vdi fill` names, and the network between it, the command and the nodes")
	}
	if len(waits) > 1 {
		f.Text += fmt.Sprintf("; %d more", len(waits)-1)
	}
	for _, w := range waits {
		if w.Disk != "" && !slices.Contains(f.VDIs, w.Disk) {
			f.VDIs = append(f.VDIs, w.Disk)
		}
	}
	v.observe(f)
}

// Text says it in a line.
func (w Waiting) Text() string {
	var what []string
	for _, k := range []struct {
		n         int
		one, many string
	}{{w.Writes, "write", "writes"}, {w.Reads, "read", "reads"}, {w.Flushes, "flush", "flushes"}} {
		if k.n > 0 {
			what = append(what, units.Count(k.n, k.one, k.many))
		}
	}
	s := strings.Join(what, ", ")
	if s == "" {
		s = "requests"
	}
	if w.Disk != "" {
		s += " of " + w.Disk
	}
	switch len(w.Groups) {
	case 0:
	case 1:
		s += fmt.Sprintf(" (group %d)", w.Groups[0])
	default:
		s += fmt.Sprintf(" (%d groups, %d among them)", len(w.Groups), w.Groups[0])
	}
	return fmt.Sprintf("%s: waiting for %v, since %s", s, time.Duration(w.Seconds)*time.Second, w.reason())
}

// reason is the part of Text that says why.
func (w Waiting) reason() string {
	who := strings.Join(w.Nodes, ", ")
	if who == "" {
		who = "other nodes"
	}
	switch w.For {
	case "copies":
		return "too few copies are in sync; not in service: " + who
	case "replicas":
		return "not all replicas have them yet; no response from " + who
	case "takeover":
		if len(w.Nodes) == 0 {
			return "their new primary is not ready, or has no copy"
		}
		return "their new primary is not ready; it has not heard from " + who
	case "handover":
		return "their groups are moving to another primary"
	case "snapshot":
		return "a snapshot is being taken"
	case "resync":
		return "the objects that they change are being copied to another node"
	case "disk":
		if len(w.Nodes) == 0 {
			who = w.Node
		}
		return "a drive of " + who + " is busy or hangs"
	case "lease":
		return w.Node + " has no lease"
	case "primary":
		return "no node that has all their data is in service: start " + who
	case "answer":
		return "there is no response from " + who
	case "service":
		return fmt.Sprintf("%s is not serving them now (%s)", who, w.Detail)
	case "session":
		return "the VDI's write session has expired and is not renewed yet"
	case "memory":
		return "the buffer of unflushed writes is full"
	case "fill":
		return "their data has not been restored or imported yet"
	case "resent":
		return "writes that were lost in a power failure are being resent first"
	}
	return "they wait for: " + w.For
}

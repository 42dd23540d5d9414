package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// This file has the findings about parts that are full, and about links that fail only at times.

// Strain is what a node has measured of its own resources in the last seconds.
type Strain struct {
	In         uint64         `json:"inPerSec" description:"bytes a second that its machine receives"`
	Out        uint64         `json:"outPerSec" description:"bytes a second that its machine sends"`
	Queues     []state.NodeID `json:"queues,omitempty" description:"nodes whose answers wait behind data"`
	Processors bool           `json:"processors,omitempty" description:"it waits for processors, or uses them all"`
	Drives     []string       `json:"drives,omitempty" description:"its drives that make requests wait"`
	Losses     []LinkLoss     `json:"losses,omitempty"`

	Flaps int           `json:"flaps,omitempty" description:"how often its lease has expired in a row; absent below three"`
	Rest  time.Duration `json:"rest,omitempty" description:"nanoseconds for which it still stays out of the sets that can do without it"`
}

// LinkLoss is the share of the packets to another node that have to be sent again.
type LinkLoss struct {
	To    state.NodeID `json:"to"`
	Share float64      `json:"share"`
}

// Busy is the traffic of a VDI.
type Busy struct {
	Name  string
	Bytes float64 // a second
}

const (
	// QueueLeast is how much longer than on an idle link an answer takes that waits behind data.
	QueueLeast = 50 * time.Millisecond
	// A link that carries less than rateLeast bytes a second is never called full.
	rateLeast = 128 << 10
	// Of the ends of a queue, those are full that carry this share of the busier one's rate.
	fullShare = 0.7
)

func (s *Strain) rate() uint64 { return max(s.In, s.Out) }

func (s *Strain) losesTo(id state.NodeID) bool {
	return slices.ContainsFunc(s.Losses, func(l LinkLoss) bool { return l.To == id })
}

// Short reports whether the node has seen any shortage.
func (s *Strain) Short() bool {
	return len(s.Queues) > 0 && s.rate() >= rateLeast || s.Processors || len(s.Drives) > 0
}

// strainFindings are about the nodes that have reported.
func (f *Facts) strainFindings() (list []Finding) {
	all := map[state.NodeID]*Strain{}
	for _, p := range f.Peers {
		if p.Report != nil && p.Report.Strain != nil && f.Map.Node(p.ID) != nil {
			all[p.ID] = p.Report.Strain
		}
	}
	ids, links := slices.Sorted(maps.Keys(all)), fullLinks(all)
	for _, id := range ids {
		if s := all[id]; s.Flaps > 0 {
			list = append(list, f.flapping(id, s))
		}
	}
	return slices.Concat(list, f.lossFindings(all), f.overload(all, ids, links))
}

func (f *Facts) flapping(id state.NodeID, s *Strain) Finding {
	addr := f.Map.Node(id).Addr
	text := fmt.Sprintf("%s has lost contact with the cluster %d times in a row", addr, s.Flaps)
	if s.Rest > 0 {
		text += fmt.Sprintf(", and gets no copies back for %s unless they are needed", Span(s.Rest))
	}
	return Finding{Key: Key{NodeFlapping, OfNode(id)}, Text: text, Extent: s.Flaps,
		Remedies: Advice("check the cable, the switch port and the load of " + addr + "; it rejoins automatically, or at once if its node is restarted")}
}

// fullLinks lists the nodes whose links explain the queues. A node that is short of processors, or
// whose drives hold it up, answers late on any link. So does one whose packets are lost.
func fullLinks(all map[state.NodeID]*Strain) (full []state.NodeID) {
	for id, s := range all {
		for _, to := range s.Queues {
			other := cmp.Or(all[to], new(Strain))
			most := max(s.rate(), other.rate())
			if most < rateLeast || s.Processors || other.Processors || len(other.Drives) > 0 || s.losesTo(to) || other.losesTo(id) {
				continue
			}
			for end, rate := range map[state.NodeID]uint64{id: s.rate(), to: other.rate()} {
				if float64(rate) >= fullShare*float64(most) {
					full = append(full, end)
				}
			}
		}
	}
	slices.Sort(full)
	return slices.Compact(full)
}

// overload is one finding for all parts that are full, since one load fills those of all copies.
func (f *Facts) overload(all map[state.NodeID]*Strain, ids, full []state.NodeID) []Finding {
	var links, processors, drives, parts []string
	for _, id := range ids {
		s, addr := all[id], f.Map.Node(id).Addr
		if slices.Contains(full, id) {
			links = append(links, fmt.Sprintf("%s (%.0f Mbit/s)", addr, float64(s.rate())*8/1e6))
		}
		if s.Processors {
			processors = append(processors, addr)
		}
		for _, path := range s.Drives {
			drives = append(drives, path+" of "+addr)
		}
	}
	for _, kind := range []struct {
		one, several string
		names        []string
	}{
		{"the link of %s is full", "the links of %s are full", links},
		{"%s is short of processors", "%s are short of processors", processors},
		{"drive %s does not keep up", "drives %s do not keep up", drives},
	} {
		switch {
		case len(kind.names) == 1:
			parts = append(parts, fmt.Sprintf(kind.one, kind.names[0]))
		case len(kind.names) > 1:
			parts = append(parts, fmt.Sprintf(kind.several, Some(kind.names)))
		}
	}
	if len(parts) == 0 {
		return nil
	}
	next := "check what else runs there, and `sheep node recovery`"
	if b := f.Busiest; b.Bytes >= rateLeast {
		parts = append(parts, fmt.Sprintf("the busiest VDI is %s, with %s/s", b.Name, units.Human(uint64(b.Bytes))))
		next = fmt.Sprintf("if other guests suffer, `sheep vdi set %s bandwidth=%dK` halves its traffic; `sheep vdi top` lists all busy VDIs", Quote(b.Name), int64(b.Bytes)>>11)
	}
	return []Finding{{Key: Key{Code: Overloaded}, Text: strings.Join(parts, "; "), Remedies: Advice(next)}}
}

// lossFindings blames the node that most lossy paths share, as pathFindings does.
func (f *Facts) lossFindings(all map[state.NodeID]*Strain) (list []Finding) {
	var paths []DeadPath
	worst := map[state.NodeID]float64{}
	for id, s := range all {
		for _, l := range s.Losses {
			if n := f.Map.Node(l.To); n != nil && n.Up {
				paths = append(paths, DeadPath{Ends: [2]Endpoint{{Node: id}, {Node: l.To}}})
				worst[id], worst[l.To] = max(worst[id], l.Share), max(worst[l.To], l.Share)
			}
		}
	}
	for len(paths) > 0 {
		end := mostShared(paths)
		var others []string
		paths = slices.DeleteFunc(paths, func(p DeadPath) bool {
			i := slices.Index(p.Ends[:], end)
			if i >= 0 {
				others = append(others, f.Map.Node(p.Ends[1-i].Node).Addr)
			}
			return i >= 0
		})
		addr := f.Map.Node(end.Node).Addr
		list = append(list, Finding{Key: Key{PacketLoss, OfNode(end.Node)},
			Text:     fmt.Sprintf("up to %.0f %% of the packets between %s and %s are lost", 100*worst[end.Node], addr, Some(sortedSet(others))),
			Remedies: Advice("check the cables and switch ports on that way, and whether other traffic fills it; `ip -s link` counts a machine's errors")})
	}
	return list
}

package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// This file has the findings that single nodes report of themselves. They need no current map.

// A node that crashes so often within CrashWindow is a finding, although it is up at each look.
const (
	crashesMin  = 3
	CrashWindow = time.Hour
)

// findPeers makes these findings.
func (v *View) findPeers() {
	var slow, cut []string
	for _, p := range v.Peers {
		find := func(code Code, text, next string) {
			v.observe(Finding{Key: Key{code, OfNode(p.ID)}, Text: text, Remedies: Advice(next)})
		}
		if name := v.Map.NodeName(p.ID); p.Cause != nil {
			f := Finding{Key: Key{NodeUnusable, OfNode(p.ID)}, Text: p.Addr + " cannot be used: " + p.Cause.Text, Remedies: Advice(p.Cause.Next)}
			if f.groups = v.servedOnlyBy(p.ID); len(f.groups) > 0 {
				f.Text += "; requests wait for the data of which it has the only copy in sync"
			}
			v.observe(f)
		} else if p.Taken != nil {
			find(NodeUnusable, fmt.Sprintf("node %s is out of service, and node %s uses its address (%s)", name, v.Map.NodeName(*p.Taken), p.Addr),
				fmt.Sprintf("give each its own address, or mount the first directory of node %s if both are one machine; "+
					"if that directory is lost, `sheep node rm %d` gives up its copies", name, p.ID))
		}
		r := p.Report
		if r == nil {
			continue
		}
		if v.Map.Formatted() && len(r.Clones) > 0 {
			find(NodeCloned, Cloned(p.Addr, r.Clones), ForClonedNode)
		}
		if r.Metadata.Matters(v.Now) {
			text, next := r.Metadata.Text()
			find(map[bool]Code{true: MetadataRepaired, false: MetadataDamaged}[r.Metadata.Repaired()], text, next)
		}
		if r.Damaged {
			remedies := v.damageAdvice()
			if len(r.Incomplete) > 0 { // a check would write the objects off
				text := "start the nodes that are down; if files below obj/ on " + p.Addr + " are missing, put them back (look in lost+found) and restart it"
				remedies = slices.Insert(remedies, 0, newRemedy(text, nil, Op{Kind: Manual, Arg: text}))
			}
			v.observe(Finding{Key: Key{DataDamaged, OfNode(p.ID)}, Text: p.Addr + " has found damage that no copy can repair", Remedies: remedies})
		}
		for _, a := range r.Aside {
			v.findAside(p.ID, p.Addr, a)
		}
		if r.Crashes >= crashesMin {
			find(NodeCrashing, fmt.Sprintf("%s has ended %d times within an hour without a clean stop", p.Addr, r.Crashes),
				"`journalctl -u sheep` and `dmesg` on that machine say why, such as a lack of memory; the finding ends an hour after the crashes")
			v.Find(Key{NodeCrashing, OfNode(p.ID)}).Extent = r.Crashes
		}
		if r.NoRoom != nil {
			find(LogFull, r.NoRoom.Text(), "free space in "+r.NoRoom.Path)
		}
		if r.Refusing != "" {
			find(ConnectionLimit, p.Addr+" refuses a client: "+r.Refusing,
				"stop that client if it leaks connections; otherwise raise that setting, and restart the node")
		}
		for _, d := range r.SlowDrives {
			v.observe(Finding{Key: Key{DriveSlow, OfDrive(p.ID, d.Path)}, Text: d.Text(), Extent: min(d.Errors, 1), Remedies: Advice(ForSlowDrive)})
		}
		slow, cut = append(slow, r.SlowNodes...), append(cut, r.DetourAddrs...)
	}
	if !v.Map.Formatted() && len(v.Own.Clones) > 0 { // nodes have no numbers yet
		v.observe(Finding{Key: Key{Code: NodeCloned}, Text: Cloned("this node", v.Own.Clones), Remedies: Advice(ForClonedNode)})
	}
	slow, cut = sortedSet(slow), sortedSet(cut)
	if n, slow := len(slow), Some(slow); n > 0 {
		v.observe(Finding{Key: Key{Code: NodeSlow}, Extent: n, Text: slow + " cannot keep up; writes wait for it only where too few copies would remain",
			Remedies: Advice("repair the network to " + slow + ", or check that machine's load; it rejoins automatically")})
	}
	if n, cut := len(cut), Some(cut); n > 0 {
		ends := cut
		if n == 1 {
			ends += " and the other nodes"
		}
		v.observe(Finding{Key: Key{Code: Detour}, Extent: n, Text: "some nodes reach " + cut + " only through other nodes", Remedies: Advice("repair the network between " + ends)})
	}
}

// peer returns nil for a node that was not asked.
func (f *Facts) peer(id state.NodeID) *Peer {
	if i := slices.IndexFunc(f.Peers, func(p Peer) bool { return p.ID == id }); i >= 0 {
		return &f.Peers[i]
	}
	return nil
}

func sortedSet(list []string) []string {
	slices.Sort(list)
	return slices.Compact(list)
}

// Cloned says that other nodes run with a node's identity.
func Cloned(node string, clones []string) string {
	return node + " has the same identity as " + Some(clones) + ", because a node's directory was copied, as in a cloned machine"
}

// NoRoom says what a node cannot write for want of space in its first directory.
type NoRoom struct {
	Node string `json:"node,omitempty"` // address; absent in a node's own words
	Path string `json:"path"`
	// log: what the cluster decides; record: the node's own identity and disks
	For     string `json:"for"`
	Seconds int    `json:"seconds"` // for how long that has waited; 0: it is written, to a reserve
}

// Text says it in a line, with what to do.
func (r NoRoom) Text() string {
	what := "raft's log"
	if r.For == "record" {
		what = "the node's identity file"
	}
	if r.Seconds == 0 {
		return fmt.Sprintf("%s: no space in %s for %s, which is using its reserve: free space there", r.Node, r.Path, what)
	}
	return fmt.Sprintf("%s: no space in %s for %s, for %v: the node cannot take part in the cluster; free space there", r.Node, r.Path, what, time.Duration(r.Seconds)*time.Second)
}

// SlowDrive is a drive that is much slower than its peers, or keeps failing reads. Reads and
// primaries avoid it.
type SlowDrive struct {
	Node    string        `json:"node,omitempty" description:"address; absent in a node's own report"`
	Label   string        `json:"label,omitempty" description:"the node's name and address, for people"`
	Path    string        `json:"path"`
	Call    string        `json:"call,omitempty" description:"sync or read; absent if it only has errors"`
	Latency time.Duration `json:"latency,omitempty" description:"nanoseconds"`
	Peers   time.Duration `json:"peers,omitempty" description:"the median of the other drives of its class"`
	Errors  int           `json:"errors,omitempty" description:"failed reads within the last hour"`
}

// Text says it in a line.
func (d SlowDrive) Text() string {
	if d.Call == "" {
		return fmt.Sprintf("drive %s of %s is failing: %d read errors within an hour", d.Path, cmp.Or(titleIn(d.Label), d.Node), d.Errors)
	}
	return fmt.Sprintf("drive %s of %s is slow: a %s takes %v, against %v on other drives", d.Path, cmp.Or(titleIn(d.Label), d.Node), d.Call,
		d.Latency.Round(time.Millisecond), d.Peers.Round(10*time.Microsecond))
}

// Metadata is the health of a node's metadata: raft's log, its identity and keys, and its copy of
// the cluster map.
type Metadata struct {
	Node string `json:"node,omitempty"` // address; absent in a node's own answer
	// why the node is fetching raft's log from the others; meanwhile it neither votes nor serves
	Fetching string `json:"fetching,omitempty"`
	// what the scrub could not repair
	Damage string `json:"damage,omitempty"`
	// addresses of voters whose cluster map differs from this node's
	Different []string `json:"different,omitempty"`
	// its cluster map is not the majority's, so it does not serve
	Outvoted bool `json:"outvoted,omitempty"`
	// how often a file was damaged, and how often its cluster map was not the majority's
	FileFaults int `json:"fileFaults"`
	MapFaults  int `json:"mapFaults"`
	// the most recent of these
	LastFault   string    `json:"lastFault,omitempty"`
	LastFaultAt time.Time `json:"lastFaultAt,omitzero"`
}

// Repaired reports that nothing is wrong at present.
func (m Metadata) Repaired() bool { return m.Fetching == "" && m.Damage == "" && len(m.Different) == 0 }

// Matters reports whether something is wrong, or was within the last day.
func (m Metadata) Matters(now time.Time) bool {
	return !m.Repaired() || !m.LastFaultAt.IsZero() && now.Sub(m.LastFaultAt) < 24*time.Hour
}

// Text describes the most serious problem, and what to do about it.
func (m Metadata) Text() (problem, next string) {
	const manual = `see "Damaged metadata" in the manual`
	others := strings.Join(m.Different, ", ")
	switch {
	case m.Outvoted:
		return fmt.Sprintf("%s does not serve: its cluster map differs from that of %s", m.Node, others),
			"test that machine's memory, then " + manual
	case m.Fetching != "":
		return fmt.Sprintf("%s is fetching raft's log from the other nodes (%s)", m.Node, m.Fetching),
			"keep the other nodes running; it needs a quorum of them"
	case len(m.Different) > 0:
		return fmt.Sprintf("the cluster map of %s differs from that of %s, and neither has a majority", m.Node, others), manual
	case m.Damage != "":
		return fmt.Sprintf("%s cannot repair its metadata (%s)", m.Node, m.Damage),
			"check the drive of its first directory, and its free space"
	}
	return fmt.Sprintf("%s repaired its metadata at %s (%s)", m.Node, m.LastFaultAt.UTC().Format("2006-01-02 15:04 UTC"), m.LastFault),
		"check that machine's first drive and its memory"
}

// servedOnlyBy lists the groups whose in-sync set is one node in service. If that node is unusable,
// their guests wait although the map shows nothing.
func (v *View) servedOnlyBy(id state.NodeID) (groups []state.GroupID) {
	for _, g := range v.Map.Groups {
		if len(g.InSync) == 1 && g.InSync[0].Node == id && v.Map.InService(g.InSync[0]) {
			groups = append(groups, g.ID)
		}
	}
	return groups
}

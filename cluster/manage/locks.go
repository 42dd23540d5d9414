package manage

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"net"
	"os"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// Lock is one client that has a VDI or a snapshot open.
type Lock struct {
	Name   string    `json:"name"`
	Vid    string    `json:"vid"`
	Owner  string    `json:"owner"`
	Client string    `json:"client"`
	Since  time.Time `json:"since"`

	ID       uint32 `json:"id,omitempty" description:"of a snapshot"`
	Tag      string `json:"tag,omitempty" description:"of a snapshot"`
	ReadOnly bool   `json:"readOnly,omitempty"`
	Heir     bool   `json:"heir,omitempty" description:"the client reads, and may take the VDI over"`
	Handover string `json:"handover,omitempty" description:"of a writer: who may take the VDI over"`
	Guest    string `json:"guest,omitempty" description:"the process or device that uses it, and its host"`
	Deleted  bool   `json:"deleted,omitempty" description:"it is deleted, and stays until its readers close it"`
}

// ListLocks returns the clients that have a VDI or a snapshot open.
func (m *Manager) ListLocks(ctx context.Context, _ struct{}) ([]Lock, error) {
	now, err := m.Cluster.Map(ctx)
	if err != nil {
		return nil, err
	}
	return LocksOf(now), nil
}

// LocksOf is ListLocks for a map.
func LocksOf(now *state.Map) []Lock {
	type reader struct {
		vid    uint32
		client string
	}
	locks, known := []Lock{}, map[reader]bool{} // a reader may have several connections
	for _, s := range now.Sessions {
		v, who := now.VDI(s.Vid), reader{s.Vid, s.Client}
		if v == nil || s.Read && known[who] {
			continue
		}
		known[who] = s.Read
		l := Lock{Name: v.Name, Vid: fmt.Sprintf("%06x", v.Vid), Owner: s.Owner, Client: s.Client, Since: s.Since,
			ID: v.SnapID, Tag: v.Tag, ReadOnly: s.Read, Deleted: v.Held, Heir: s.Heir, Guest: s.Guest}
		if !s.Read {
			l.Handover = HandoverOf(now, v)
		}
		locks = append(locks, l)
	}
	return locks
}

// Access says what the client does with the VDI.
func (l Lock) Access() string {
	switch {
	case l.Deleted:
		return "reads, deleted"
	case l.Heir:
		return "reads, may take over"
	case l.Handover != "":
		return "hands over, " + l.Handover
	case l.ReadOnly:
		return "reads"
	}
	return "writes"
}

// Text describes the lock in a line.
func (l Lock) Text() string {
	who := l.Owner
	if l.Guest != "" {
		who = l.Guest + " through " + l.Owner
	}
	line := fmt.Sprintf("%s, since %s: %s", who, units.Minute(l.Since), l.Access())
	if l.ID > 0 {
		line += " snapshot " + cmp.Or(l.Tag, fmt.Sprint(l.ID))
	}
	return line
}

// UnlockVDI ends the sessions of a VDI's writers, which get errors from then on. If there are
// none, it lets the VDI be replaced although guests have it as a read-only disk.
func (m *Manager) UnlockVDI(ctx context.Context, r VDIRequest) (VDI, error) {
	return Decide(ctx, m, []string{r.Name}, func(m *Manager, now *state.Map) (VDI, error) { return m.unlock(ctx, now, r) })
}

func (m *Manager) unlock(ctx context.Context, now *state.Map, r VDIRequest) (VDI, error) {
	v, err := Lookup(now, r.Name, "")
	if err != nil {
		return VDI{}, err
	}
	switch {
	case len(now.SessionsOf(v.Vid)) > 0:
		err = m.confirm("", "The client that has VDI %s open will get I/O errors.", r.Name)
	case now.HeirOf(v.Vid) == nil && len(now.UsersOf(v.Vid)) > 0:
		err = m.confirm("", "Guests have VDI %s as a read-only disk. If it is then deleted or rolled back, they may get I/O errors or other data.", r.Name)
	default:
		err = Refuse(state.ErrStale, "", "VDI %s (vid=%06x) is not locked", r.Name, v.Vid)
	}
	if err != nil {
		return VDI{}, err
	}
	if v.UID != "" { // a guest that has come since the question keeps the VDI
		m = m.requiring(state.Precondition{Name: r.Name, Match: v.UID, SessGen: v.SessGen})
	}
	return m.changeVDI(ctx, now, r.Name, state.Command{Unlock: &state.Unlock{Name: r.Name}})
}

// HandoverRequest lets a second client take a VDI over, for a live migration.
type HandoverRequest struct {
	Name    string  `path:"name" json:"-"`
	To      string  `json:"to,omitempty" description:"the host of that client; absent: any"`
	Seconds float64 `json:"seconds,omitempty" description:"how long it may take to open the VDI; absent: 600"`

	ReadOnly bool `json:"readOnly,omitempty" description:"the guest only reads the VDI, so other programs on its new host may write it"`
}

const (
	// DefaultHandoverTime is how long a migration target may take to open the VDI.
	DefaultHandoverTime = 10 * time.Minute
	// takeoverWait is how long a new handover waits for the previous one, before it replaces it.
	takeoverWait = 10 * time.Second
)

// HandOver lets one more client open a VDI, and take it over with its first write.
func (m *Manager) HandOver(ctx context.Context, r HandoverRequest) (VDI, error) {
	if !(r.Seconds >= 0 && r.Seconds < math.MaxInt32) {
		return VDI{}, Malformed("Invalid time for a handover: %g seconds", r.Seconds)
	}
	cmd := &state.HandoverVDI{Name: r.Name, For: cmp.Or(time.Duration(r.Seconds*float64(time.Second)), DefaultHandoverTime)}
	if r.To != "" {
		cmd.To = hostNames(ctx, r.To)
	}
	now, err := m.Cluster.Family(ctx, r.Name)
	if err != nil {
		return VDI{}, err
	}
	// A VM that has just migrated becomes the writer a moment after its source has ended. A new
	// handover in that moment would leave it a reader.
	wait, cancel := context.WithTimeout(ctx, takeoverWait)
	defer cancel()
	_, err = m.Await(wait, r.Name, now.Index, func(now *state.Map) (bool, error) {
		v := now.Working(r.Name)
		return v == nil || now.HeirOf(v.Vid) == nil, nil
	})
	if err != nil && wait.Err() == nil {
		return VDI{}, err
	}
	if err := m.awaitThaw(ctx, now, r.Name); err != nil {
		return VDI{}, err
	}
	cmd.ReadOnly = r.ReadOnly
	return m.pinned(now, r.Name, "").changeVDI(ctx, now, r.Name, state.Command{HandoverVDI: cmd})
}

// CancelHandover ends a handover. A client that has opened the VDI for it can only read from then
// on.
func (m *Manager) CancelHandover(ctx context.Context, r VDIRequest) (VDI, error) {
	return m.changeVDI(ctx, nil, r.Name, state.Command{EndHandover: &state.EndHandover{Name: r.Name}})
}

// hostNames are a host's name and its addresses: clients are known by either. What this machine's
// name stands for need not be the address that its node has, so all of its addresses count.
func hostNames(ctx context.Context, host string) []string {
	names := []string{host}
	if net.ParseIP(host) != nil {
		return names
	}
	ctx, cancel := context.WithTimeout(ctx, 15*time.Second) // a dead name server costs 5 s
	defer cancel()
	addrs, _ := net.DefaultResolver.LookupHost(ctx, host) // none: it is known by its name
	names = append(names, addrs...)
	if own, _ := os.Hostname(); host == own || host == "localhost" {
		list, _ := net.InterfaceAddrs()
		for _, a := range list {
			if n, ok := a.(*net.IPNet); ok && !n.IP.IsLinkLocalUnicast() {
				names = append(names, n.IP.String())
			}
		}
	}
	slices.Sort(names[1:])
	names = slices.Compact(names)
	return names[:min(len(names), state.HandoverNamesMax)]
}

// HandoverOf says who may take a VDI over: a client that has it open, or the host that is awaited.
// It is "" without a handover.
func HandoverOf(m *state.Map, v *state.VDI) string {
	if v.Handover == nil {
		return ""
	}
	switch heir := m.HeirOf(v.Vid); {
	case heir != nil:
		return "to " + heir.Owner
	case len(v.Handover.To) > 0:
		return "awaits " + v.Handover.To[0]
	}
	return "awaits any host"
}

package manage

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// Reasons of the operations that format and configure a cluster.
const (
	// UnsafeMinCopies is a min-copies with which an acknowledged write may have only one copy.
	UnsafeMinCopies Reason = "unsafe-min-copies"
	// ExpiresTrash is a trash-time so short that items in the trash expire.
	ExpiresTrash Reason = "expires-trash"
	// TooFewNodes is a format with more copies than nodes, and JoinFails one on a node that is
	// alone because it cannot reach the nodes that it should join.
	TooFewNodes Reason = "too-few-nodes"
	JoinFails   Reason = "join-fails"
)

// Validate refuses a format that no cluster could have.
func (r FormatRequest) Validate() error {
	l, err := r.Layout()
	switch r.Copies = l.Copies; {
	case err != nil:
		return err
	case r.Copies < 1:
		return Malformed("Invalid number of copies %d: use at least 1", r.Copies)
	case r.MinCopies < 0 || r.MinCopies > r.Copies:
		return Malformed("Invalid min-copies %d: use 1 to %d, the number of copies", r.MinCopies, r.Copies)
	case r.PGs < 0 || r.PGs&(r.PGs-1) != 0 || r.PGs > 1<<16:
		return Malformed("Invalid number of placement groups %d: use a power of two up to 65536", r.PGs)
	}
	return malformed(l.Check())
}

// Layout is that of the pool that the format makes.
func (r FormatRequest) Layout() (state.Layout, error) {
	code, err := CodingOf(r.Copies, r.Code, r.Compress)
	return state.Layout{}.With(r.Copies, code, ""), err
}

// Command is the command for a valid request.
func (r FormatRequest) Command() state.Format {
	l, _ := r.Layout()
	return state.Format{Copies: l.Copies, Code: l.Request(), MinCopies: r.MinCopies, PGs: r.PGs, Force: r.Force}
}

// ConfigureRequest changes a setting of the cluster.
type ConfigureRequest struct {
	Key   string `path:"key" json:"-"`
	Value string `json:"value" required:"true" description:"as for sheep cluster set; default restores the default"`
}

// Configured is the cluster after a setting has changed.
type Configured struct {
	Settings state.Settings `json:"settings"`
	Health   Health         `json:"health" description:"a higher min-copies can stall groups"`
}

// Configure changes a setting of the cluster, on all nodes at once.
func (m *Manager) Configure(ctx context.Context, r ConfigureRequest) (Configured, error) {
	cmd := state.Command{Set: &state.Set{Key: r.Key, Value: SettingValue(r.Key, r.Value)}}
	now, err := m.Cluster.Family(ctx, "")
	if err == nil {
		err = supported(now, &cmd)
	}
	switch {
	case err != nil:
	case r.Key == "min-copies":
		err = m.doubtMinCopies(now, r.Value)
	case r.Key == "trash-time":
		err = m.confirmTrashTime(ctx, r.Value)
	}
	if err == nil {
		_, now, err = m.change(ctx, now, "", cmd)
	}
	if err != nil {
		return Configured{}, err
	}
	return Configured{now.Settings, HealthOf(now)}, nil
}

// durationSettings are the settings of the cluster and of VDIs whose values are durations.
var durationSettings = []string{"rebuild-after", "resume-wait", "trash-time", "encode-after", "burst"}

// SettingValue writes a speed such as "1.5 GiB" in bytes, and a duration such as "7d" in hours,
// which nodes of every release accept. Other values stay as they are.
func SettingValue(key, value string) string {
	if slices.Contains(durationSettings, key) && strings.Contains(value, "d") {
		if d, err := units.ParseDuration(value); err == nil {
			return d.String()
		}
	}
	speed := key == "bandwidth" || strings.HasSuffix(key, "-speed") || strings.HasSuffix(key, "-floor")
	n, err := units.ParseSize(value)
	if !speed || err != nil || !strings.ContainsAny(value, " ,.iIbB") {
		return value
	}
	return strconv.FormatUint(n, 10)
}

const unsafeMinCopies = "with min-copies 1, a write may be stored on one node only, and is lost if that node's drive fails."

func (m *Manager) doubtMinCopies(now *state.Map, value string) error {
	n, _ := strconv.Atoi(value) // "default" is safe, and the cluster refuses other words
	for _, p := range now.Pools {
		if n > 0 && n < state.DefaultMinCopies(p.Copies) {
			return m.doubt(UnsafeMinCopies, unsafeMinCopies)
		}
	}
	return nil
}

// trashClockLag is how much of an item's age the trash clock may not have counted yet: two steps.
const trashClockLag = 10 * time.Minute

func (m *Manager) confirmTrashTime(ctx context.Context, value string) error {
	keep, err := units.ParseDuration(value)
	if value == "default" {
		keep, value = state.DefaultTrashTime, "the default time"
	} else if err != nil || keep < 0 {
		return nil // the cluster refuses it
	}
	now, err := m.Cluster.Map(ctx)
	if err != nil || keep >= now.Settings.TrashTime {
		return err
	}
	items, expired := now.Trash(), 0
	for _, it := range items {
		t := it.Last().Trash
		if age := now.Settings.TrashTime - now.TrashLeft(t); max(age, min(time.Since(t.Time), age+trashClockLag)) >= keep {
			expired++
		}
	}
	if expired == 0 {
		return nil
	}
	return m.confirm(ExpiresTrash, "This destroys the items that have been in the trash for %s or longer: %d of %d.", value, expired, len(items))
}

// Copies writes a number of copies with its unit.
func Copies(n int) string { return units.Count(n, "copy", "copies") }

// DefaultCopiesRequest sets the number of copies of new VDIs.
type DefaultCopiesRequest struct {
	Copies int    `json:"copies" description:"may be absent if another field is present"`
	Class  string `json:"class,omitempty" description:"the class of the drives that keep new VDIs, or any; absent: unchanged"`

	Code     string `json:"code,omitempty" description:"an erasure code such as 4:2, in place of copies"`
	Compress *bool  `json:"compress,omitempty" description:"compress data at rest; absent: true with code, false with copies, otherwise unchanged"`
}

// DefaultCopies is the number of copies of new VDIs, after and before a change.
type DefaultCopies struct {
	Copies   int    `json:"copies"`
	Previous int    `json:"previous"`
	Class    string `json:"class,omitempty" description:"absent: all drives"`
	Encoding
}

// SetDefaultCopies changes the number of copies that new VDIs get. Existing VDIs keep theirs.
func (m *Manager) SetDefaultCopies(ctx context.Context, r DefaultCopiesRequest) (out DefaultCopies, err error) {
	code, err := checkChange(r.Copies, r.Code, r.Compress, r.Class)
	if err != nil {
		return out, err
	}
	cmd := state.Command{DefaultCopies: &state.DefaultCopies{Copies: r.Copies, Class: r.Class, Code: code}}
	now, err := m.Cluster.Family(ctx, "")
	if err == nil {
		err = cmp.Or(supported(now, &cmd), now.Admit(&cmd))
	}
	if err != nil {
		return out, err
	}
	out.Previous = now.Pool(now.DefaultPool).Copies
	l := now.Pool(now.DefaultPool).Layout().With(r.Copies, code, r.Class)
	out.Copies, out.Class, out.Encoding = l.Copies, l.Class, EncodingOf(l.Code)
	if out.Copies < out.Previous && l.Code.Erasure() != "" {
		err = m.confirm("", "With %s, new VDIs survive the loss of %s instead of %d.", l.Redundancy(), units.Count(l.Code.Parity, "node", "nodes"), out.Previous-1)
	} else if out.Copies < out.Previous {
		err = m.confirm("", "This lowers the number of copies of new VDIs from %d to %d.", out.Previous, out.Copies)
	}
	if err == nil {
		_, _, err = m.change(ctx, now, "", cmd)
	}
	return out, err
}

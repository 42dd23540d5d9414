package manage

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"syscall"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

// CopiesRequest changes the copies, the code or the class of a VDI, its snapshots and their clones.
type CopiesRequest struct {
	Name   string `path:"name" json:"-"`
	Copies int    `json:"copies" description:"may be absent if another field is present"`
	Class  string `json:"class,omitempty" description:"the class of the drives that keep it, or any; absent: unchanged"`

	Code     string `json:"code,omitempty" description:"an erasure code such as 4:2, in place of copies"`
	Compress *bool  `json:"compress,omitempty" description:"compress data at rest; absent: true with code, false with copies, otherwise unchanged"`

	Alone bool `json:"alone,omitempty" description:"refuse if other VDIs share its data, and would change with it"`
}

// SharesData is a change with Alone that would affect other VDIs.
const SharesData Reason = "shares-data"

// CopiesChange is a change of the number of copies that has begun.
type CopiesChange struct {
	Copies   int      `json:"copies"`
	Previous int      `json:"previous"`
	Related  []string `json:"related,omitempty" description:"other VDIs that share its data, and change with it"`
	Class    string   `json:"class,omitempty" description:"absent: all drives"`
	Encoding
}

// Subject names the VDIs that change.
func (c CopiesChange) Subject(name string) string {
	others := c.Related
	if len(others) == 0 {
		return "VDI " + name
	}
	if n := len(others) - namesMax; n > 0 {
		others = append(others[:namesMax:namesMax], fmt.Sprintf("%d more", n))
	}
	return fmt.Sprintf("VDI %s (and with it %s)", name, strings.Join(others, ", "))
}

// ChangeCopies begins the change, which the cluster continues by itself. AwaitCopies waits for it.
func (m *Manager) ChangeCopies(ctx context.Context, r CopiesRequest) (CopiesChange, error) {
	code, err := checkChange(r.Copies, r.Code, r.Compress, r.Class)
	if err != nil {
		return CopiesChange{}, err
	}
	return Decide(ctx, m, []string{r.Name}, func(m *Manager, now *state.Map) (CopiesChange, error) { return m.changeCopies(ctx, now, r, code) })
}

func (m *Manager) changeCopies(ctx context.Context, now *state.Map, r CopiesRequest, code *state.Coding) (c CopiesChange, err error) {
	cmd := state.Command{AlterCopy: &state.AlterCopy{Name: r.Name, Copies: r.Copies, Class: r.Class, Code: code}}
	v, missing := Lookup(now, r.Name, "")
	if err := cmp.Or(supported(now, &cmd), now.Admit(&cmd), missing); err != nil {
		return c, err
	}
	c.Previous = now.CopiesOf(v)
	l := now.Destination(v).Layout().With(r.Copies, code, r.Class)
	c.Copies, c.Class, c.Encoding = l.Copies, l.Class, EncodingOf(l.Code)
	for _, w := range Living(now) {
		if w.Root == v.Root && w.Name != v.Name && w == now.Newest(w.Name) {
			c.Related = append(c.Related, w.Name)
		}
	}
	if r.Alone && len(c.Related) > 0 {
		return c, Refuse(syscall.EBUSY, SharesData, "the change would affect %s, because clones share their data", c.Subject(r.Name))
	}
	from := now.Pool(v.Pool).Layout()
	if c.Copies < c.Previous && (from.Code.Encodes() || l.Code.Encodes()) {
		err = m.confirm("", "With %s, %s survives the loss of %s instead of %d.", l.Redundancy(), c.Subject(r.Name), units.Count(c.Copies-1, "node", "nodes"), c.Previous-1)
	} else if c.Copies < c.Previous {
		err = m.confirm("", "%s will have %s instead of %d.", c.Subject(r.Name), Copies(c.Copies), c.Previous)
	}
	if grows := health.Overhead(l) > health.Overhead(from) || from.Code.Compress && !l.Code.Compress || l.Class != from.Class; err == nil && grows && now.TransferOf(v.Root) == nil {
		err = m.confirmSpace(ctx, now, v, l, cmd)
	}
	if err == nil {
		m.warnOfCiphertext(l, v.Encryption)
		_, _, err = m.change(ctx, now, "", cmd)
	}
	return c, err
}

// warnOfCiphertext warns that compressed copies gain nothing for an encrypted VDI.
func (m *Manager) warnOfCiphertext(l state.Layout, e *state.Encryption) {
	if l.Code.Data == 1 && e != nil {
		m.warn("", "Warning: encrypted data does not compress, so the VDI takes as much space as with plain copies")
	}
}

// confirmSpace asks before a new layout fills the cluster, so that the change would wait for space.
func (m *Manager) confirmSpace(ctx context.Context, now *state.Map, v *state.VDI, to state.Layout, cmd state.Command) error {
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()
	usage, err := m.Reports.Usage(ctx, true)
	if err != nil {
		return err
	}
	footprints, err := m.FootprintsOf(ctx, now, usage)
	if err != nil {
		return err
	}
	var used, stored uint64
	for _, w := range now.VDIs {
		if w.Root == v.Root {
			used, stored = used+usage[w.Vid], stored+footprints[w.Vid].Stored
		}
	}
	after := float64(used) * health.Overhead(to)
	if from := now.Pool(v.Pool).Layout(); from.Code.Compress && to.Code.Compress { // it compresses as it does now
		after = min(after, float64(stored)/health.Overhead(from)*health.Overhead(to))
	}
	f, err := m.factsWith(ctx, now)
	if err != nil {
		return err
	}
	short := health.TransferShortages(f, cmd, v.Root, stored, uint64(after))
	if len(short) == 0 {
		return nil
	}
	need := units.Human(uint64(after))
	if to.Class == now.ClassOf(v) {
		need = units.Human(max(uint64(after), stored)-stored) + " more"
	}
	return m.confirm("", "With %s the data needs %s, and %s.", health.PoolName(to), need, health.SpaceMissing(short))
}

// CopiesStalled is a change of the number of copies that makes no progress.
const CopiesStalled Reason = "copies-stalled"

const copiesStallAfter = 30 * time.Second

// AwaitCopies waits until no change of a VDI's number of copies is under way.
func (m *Manager) AwaitCopies(ctx context.Context, r VDIRequest) (VDI, error) {
	now, v, err := m.Find(ctx, r.Name, "")
	if err != nil {
		return VDI{}, err
	}
	done, since := 0, time.Now()
	now, err = m.Await(ctx, r.Name, now.Index, func(now *state.Map) (bool, error) {
		t := now.TransferOf(v.Root)
		if t == nil {
			return true, nil
		}
		step := DescribeTransfer(now, t)
		if step.Done != done {
			done, since = step.Done, time.Now()
		} else if time.Since(since) > copiesStallAfter {
			since = time.Now()
			m.warn(CopiesStalled, "Waiting: %s.", step.Text())
		}
		m.progress(Step{What: "Groups with " + now.Pool(t.To).Layout().Redundancy() + OnDrives(now.Pool(t.To).Class), Done: int64(step.Done), Total: int64(step.Groups)})
		return false, wait.Sleep(ctx, watchEvery)
	})
	if err != nil {
		return VDI{}, err
	}
	if w := now.Newest(r.Name); w == nil || w.RootGen != v.RootGen {
		return VDI{}, Refuse(state.ErrStale, "", "VDI %s was renamed or deleted meanwhile", r.Name)
	}
	return describe(now, r.Name, nil), nil
}

// FromCopies is the number of copies that a VDI is changing from, or 0.
func FromCopies(m *state.Map, v *state.VDI) int {
	if t := m.TransferOf(v.Root); t != nil {
		return m.Pool(t.From).Copies
	}
	return 0
}

// NextCopies is the number of copies that a VDI is changing to, or 0.
func NextCopies(m *state.Map, v *state.VDI) int {
	if t := m.TransferOf(v.Root); t != nil {
		return m.Pool(t.To).Copies
	}
	return 0
}

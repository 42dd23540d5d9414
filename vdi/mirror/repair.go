package mirror

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

// Repair is what a repair found and did.
type Repair struct {
	Comparison
	// These count bytes among the differences. The rest is unreadable at the other site.
	Repaired uint64 `json:"repaired"`
	Newer    uint64 `json:"newer,omitempty"` // written here since the round, and left alone
	// Kept is the snapshot that has the VDI as it was before; "": nothing was written.
	Kept string `json:"kept,omitempty"`
}

// Repair compares one VDI, and gives this site the other site's blocks where they differ (M11).
// from is the role that the operator expects the other site to have.
func (s *Service) Repair(ctx context.Context, set, name string, from state.MirrorRole) (Repair, error) {
	m, members, err := s.comparable(ctx, set, []string{name})
	if err != nil {
		return Repair{}, err
	}
	members = slices.DeleteFunc(members, func(v *state.VDI) bool { return v.Name != name })
	if len(members) == 0 && state.IsPattern(name) {
		return Repair{}, manage.Refuse(fs.ErrNotExist, "", "a repair takes no pattern: name one VDI of mirror set %s", set)
	}
	if len(members) == 0 {
		return Repair{}, errNoCommonRound
	}
	v, role := members[0], m.MirrorSet(set).Role
	switch {
	case role == from || role == state.MirrorDemoted && from == state.MirrorPrimary:
		return Repair{}, fmt.Errorf("this site is the %s, and a site writes only to its own cluster: run the repair at the other site", from)
	case role != state.MirrorPrimary && role != state.MirrorStandby:
		return Repair{}, fmt.Errorf("the set is %s here: complete its move, or cancel it", role)
	}
	r := &repairer{comparer: comparer{Service: s, set: set, id: v.MirrorID}}
	if r.Comparison, err = r.all(ctx, v); err != nil {
		return r.Repair, err
	}
	record := &state.MirrorVerified{Set: set, Equal: []string{r.id}, Agreed: r.agreed(0)}
	if r.Different > 0 {
		if err := s.record(ctx, &state.MirrorVerified{Set: set, Differ: []string{r.id}}); err != nil {
			return r.Repair, err
		}
		if role == state.MirrorPrimary { // the sites are equal only after the next round
			if err = r.original(ctx); err == nil {
				err = s.record(ctx, &state.MirrorVerified{Set: set, Agreed: r.agreed(r.written)})
			}
			return r.Repair, err
		}
		if err = r.copy(ctx); err == nil && r.Repaired == r.Different {
			err = r.recheck(ctx)
		}
		if err != nil || r.Repaired < r.Different {
			return r.Repair, err
		}
	}
	return r.Repair, s.record(ctx, record)
}

type repairer struct {
	comparer
	Repair
	written uint64 // the identity of the working VDI that original has repaired
}

func (r *repairer) cluster() staging.Cluster { return staging.On(r.Client, r.Propose) }

// recheck compares the repaired ranges again.
func (r *repairer) recheck(ctx context.Context) error {
	again := &comparer{Service: r.Service, set: r.set, id: r.id}
	for _, batch := range batches(r.Ranges) {
		first, last := batch[0], batch[len(batch)-1]
		if err := again.compare(ctx, manage.ByteRange{Offset: first.Offset, Length: last.Offset + last.Length - first.Offset}, 1); err != nil {
			return err
		}
	}
	if again.found.Different > 0 {
		return fmt.Errorf("%d bytes still differ after the repair: repeat it", again.found.Different)
	}
	return nil
}

// batches divides ranges into requests, each within one object.
func batches(ranges []manage.ByteRange) (list [][]manage.ByteRange) {
	for _, x := range ranges {
		for at, end := x.Offset, x.Offset+x.Length; at < end; {
			object := at / client.ObjectSize
			n := min(end, (object+1)*client.ObjectSize) - at
			if len(list) == 0 || list[len(list)-1][0].Offset/client.ObjectSize != object {
				list = append(list, nil)
			}
			list[len(list)-1] = append(list[len(list)-1], manage.ByteRange{Offset: at, Length: n})
			at += n
		}
	}
	return list
}

// fetch returns the requests that write the other site's readable blocks of a batch to d.
func (r *repairer) fetch(ctx context.Context, origin string, batch []manage.ByteRange, d *client.Disk) (ops []*client.Op, err error) {
	var got manage.Blocks
	err = r.Service.There.call(ctx, offerTimeout, func(ctx context.Context, m *manage.Client) (err error) {
		got, err = m.PullBlocks(ctx, manage.BlocksRequest{Set: r.set, Origin: origin, Ranges: batch})
		return err
	})
	if err != nil {
		return nil, err
	}
	z, err := zstd.NewReader(nil, zstd.WithDecoderMaxMemory(2*blocksMax), zstd.WithDecoderConcurrency(1))
	if err != nil {
		return nil, err
	}
	defer z.Close()
	data, err := z.DecodeAll(got.Data, nil)
	total := uint64(0)
	for _, x := range batch {
		total += x.Length
	}
	if err != nil || uint64(len(data)) != total {
		return nil, fmt.Errorf("the other site's blocks are damaged, or not those that were requested (%d of %d bytes, %v)", len(data), total, err)
	}
	for _, x := range batch {
		for at := x.Offset; at < x.Offset+x.Length; at, data = at+block, data[block:] {
			switch n := min(block, d.Size()-min(at, d.Size())); {
			case n == 0: // the VDI has shrunk
				ops = append(ops, &client.Op{Off: at})
			case slices.Contains(got.Bad, at):
			case bytes.Equal(data[:block], zeroBlock[:]):
				ops = append(ops, &client.Op{Kind: wire.KindZero, Off: at, Len: n})
			default:
				ops = append(ops, &client.Op{Kind: wire.KindWrite, Off: at, Len: n, Data: data[:n:n]})
			}
		}
	}
	return ops, nil
}

// write does the requests of fetch, and counts them.
func (r *repairer) write(ctx context.Context, d *client.Disk, ops []*client.Op) error {
	all := len(ops)
	ops = slices.DeleteFunc(ops, func(op *client.Op) bool { return op.Len == 0 })
	if err := errorOf(submit(ctx, d, ops...), ops...); err != nil {
		return err
	}
	r.Repaired += uint64(all) * block
	if r.Progress != nil && len(ops) > 0 {
		r.Progress(r.VDI, ops[0].Off, r.Size)
	}
	return nil
}

// original repairs the working VDI of the primary site. It is that VDI's only writer meanwhile.
func (r *repairer) original(ctx context.Context) (err error) {
	m := staging.Newest(ctx, r.Client)
	v := m.Member(r.set, r.id)
	if v == nil {
		return errors.New("it has left the set meanwhile")
	}
	if users := m.UsersOf(v.Vid); len(users) > 0 {
		return &state.Error{Code: state.Busy, Text: fmt.Sprintf("it is in use by %s: stop its guest, and repeat the repair", users[0].Owner)}
	}
	if v.Shared {
		return fmt.Errorf("it may have several writers: run %s, repeat the repair, and share it again", backup.Suggest("vdi unshare", []string{v.Name}))
	}
	d, err := r.Client.Open(ctx, v.Name, "", client.OpenOptions{Ciphertext: true, Identity: v.Identity()})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, staging.Close(ctx, d)) }()
	r.written = v.Identity()
	for _, batch := range batches(r.Ranges) {
		err := r.inCommonRound(ctx, func(base *client.Disk, origin string) error {
			ops, err := r.fetch(ctx, origin, batch, d)
			if err == nil {
				ops, err = r.withoutNewer(ctx, d, base, ops)
			}
			if err == nil && len(ops) > 0 && r.Kept == "" {
				var kept *state.VDI
				if kept, err = r.cluster().Snapshot(ctx, d.Name(), state.RepairTag(time.Now())); err != nil {
					return fmt.Errorf("keep its present data: %v", err)
				}
				r.Kept = kept.Address()
			}
			if err != nil {
				return err
			}
			return r.write(ctx, d, ops)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// withoutNewer drops the requests for blocks that were written after a round's snapshot.
func (r *repairer) withoutNewer(ctx context.Context, d, base *client.Disk, ops []*client.Op) ([]*client.Op, error) {
	if len(ops) == 0 {
		return nil, nil
	}
	all, end := len(ops), ops[len(ops)-1].Off+block
	err := backup.WrittenRanges(ctx, r.Client.Map(), d, base, ops[0].Off, func(at, n uint64) error {
		if at >= end {
			return errEnough
		}
		ops = slices.DeleteFunc(ops, func(op *client.Op) bool { return op.Off >= at && op.Off < at+n })
		return nil
	})
	if errors.Is(err, backup.ErrUnrelated) {
		return nil, errors.New("it was rolled back since the last round: repeat the repair after the next one, or repair the standby from this site")
	}
	if err != nil && !errors.Is(err, errEnough) {
		return nil, err
	}
	r.Newer += uint64(all-len(ops)) * block
	return ops, nil
}

// copy repairs a clone of the standby's copy, which then takes its place. The set's rounds wait
// while the clone is open.
func (r *repairer) copy(ctx context.Context) error {
	clone := &staging.Disk{Cluster: r.cluster(), Name: strings.TrimPrefix(state.MirrorRepairName(r.set, r.id), state.RestoringName(""))}
	for giveUp := time.Now().Add(patience); ; {
		if err := clone.Clear(ctx); err != nil {
			return err
		}
		r.Repaired = 0
		err := r.inClone(ctx, clone)
		if err == nil {
			return nil
		}
		err = errors.Join(err, clone.Abandon(ctx))
		if !transient(err) || time.Now().After(giveUp) { // a round came before the clone was open
			return err
		}
		if err := wait.Sleep(ctx, breakPause); err != nil {
			return err
		}
	}
}

func (r *repairer) inClone(ctx context.Context, clone *staging.Disk) error {
	m := staging.Newest(ctx, r.Client)
	v := m.Member(r.set, r.id)
	if v == nil || m.Holds(v) == "" {
		return errNoCommonRound
	}
	origin := m.Holds(v)
	from := m.NewestEqual(snapshotWith(m, m.MirrorOf(v), v, origin))
	work, err := clone.Begin(ctx, state.Command{CloneVDI: &state.CloneVDI{Name: from.Name, Snap: strconv.FormatUint(uint64(from.SnapID), 10), New: state.RestoringName(clone.Name)}})
	if err != nil {
		return err
	}
	d, err := r.Client.Open(ctx, work.Name, "", client.OpenOptions{Ciphertext: true, Identity: work.Identity()})
	if err != nil {
		return err
	}
	defer staging.Close(ctx, d) // it is flushed and fenced, or will be deleted
	m = staging.Newest(ctx, r.Client)
	if v = m.Member(r.set, r.id); v == nil || m.Holds(v) != origin || work.Parent != from.Vid {
		return fmt.Errorf("a round has changed the copy: %w", state.ErrStale)
	}
	for _, batch := range batches(r.Ranges) {
		ops, err := r.fetch(ctx, state.Unaltered(origin), batch, d)
		if errors.Is(err, fs.ErrNotExist) {
			return errNoCommonRound
		}
		if err == nil {
			err = r.write(ctx, d, ops)
		}
		if err != nil {
			return err
		}
	}
	if r.Repaired == 0 {
		return clone.Abandon(ctx)
	}
	flush := &client.Op{Kind: wire.KindFlush}
	if err := errorOf(submit(ctx, d, flush), flush); err != nil {
		return err
	}
	if err := clone.Freeze(ctx); err != nil {
		return err
	}
	res, err := clone.Do(ctx, state.Command{MirrorRepair: &state.MirrorRepair{Set: r.set, ID: r.id, Origin: origin, Staged: work.Identity()}})
	if err != nil {
		return err
	}
	if m, err = r.Client.WaitMap(ctx, res.Index); err == nil && m.VDI(res.Vid) != nil {
		r.Kept = m.VDI(res.Vid).Address()
	}
	return err
}

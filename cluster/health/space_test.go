package health

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func TestForecast(t *testing.T) {
	now, day := time.Now(), 24*time.Hour
	sample := func(ago time.Duration, ssd, hdd uint64) state.SpaceSample {
		return state.SpaceSample{Time: now.Add(-ago), Bytes: map[string]uint64{"ssd": ssd, "hdd": hdd}}
	}
	pool := &PoolSpace{Pool: &state.Pool{Copies: 3, Class: "ssd"}, Available: 1000}
	for _, c := range []struct {
		history []state.SpaceSample
		days    float64 // 0: no forecast
	}{
		{nil, 0},
		{[]state.SpaceSample{sample(2*day, 300, 0)}, 10},
		{[]state.SpaceSample{sample(9*day, 0, 0), sample(4*day, 300, 0), sample(day, 900, 0)}, 20},
		{[]state.SpaceSample{sample(time.Hour, 0, 0)}, 0},
		{[]state.SpaceSample{sample(-day, 0, 0)}, 0},
		{[]state.SpaceSample{sample(2*day, 1200, 0)}, 0},
	} {
		if f := forecast(pool, c.history, sample(0, 900, 5000)); (f == nil) != (c.days == 0) || f != nil && f.DaysLeft != c.days {
			t.Errorf("%v gives %+v, want %v days", c.history, f, c.days)
		}
	}
}

const gib = 1 << 30

// fill gives each node two drives with so many usable GiB each, and each pool so many GiB of data.
// A node keeps pool 0 on its first drive, and the others on the drive that last names.
func (c *model) fill(usable []uint64, last string, data ...uint64) {
	for i, size := range usable {
		id := state.NodeID(i)
		r, disks := c.Reports[id], []state.Disk{}
		r.Drives, r.Shares = nil, []Share{}
		for _, path := range []string{"/a", "/b"} {
			d := Drive{ID: fmt.Sprint(i, path), Path: path, Size: size*gib + state.WriteMargin, Writable: int64(size * gib)}
			if path == "/b" && last != path {
				continue
			}
			if d.Class = "hdd"; path == "/b" {
				d.Class = "nvme"
			}
			r.Drives, disks = append(r.Drives, d), append(disks, state.Disk{UUID: d.ID, Bytes: 100 * gib, Class: d.Class})
		}
		c.do(state.Command{Disks: &state.Disks{By: c.Map.Current(id), Disks: disks}})
	}
	for pool, gibs := range data {
		p := c.Map.Pools[pool]
		for id, all := range c.placements(p) {
			r, group := c.Reports[state.NodeID(id)], gibs*gib/uint64(p.PGs)
			d := &r.Drives[min(pool, len(r.Drives)-1)]
			all.Drive, all.Pool, all.Primary = d.ID, p.ID, group*uint64(all.led)
			r.Shares = append(r.Shares, all.Share)
			d.Data, d.Writable = d.Data+group*uint64(all.inSync), d.Writable-int64(group)*int64(all.inSync)
		}
	}
}

func TestDriveThatOtherProgramsFill(t *testing.T) {
	c := newModel(t, 4, 16)
	c.fill([]uint64{100, 100, 100, 100}, "/b", 1)
	c.kill(3)
	d := &c.Reports[0].Drives[1]
	d.Free, d.Writable, d.Full, d.Near = 1<<20, 1<<20-state.WriteMargin, true, true
	if got := c.remedies(Key{DriveNearFull, OfDrive(0, "/b")}); got != "manual" {
		t.Errorf("the drive's remedies are %q", got)
	}
	if got := c.remedies(Key{NodeDown, OfNode(3)}); got != "start | remove-node" {
		t.Errorf("the node's remedies are %q", got)
	}
}

func TestPoolsThatShareDrivesWarnTogether(t *testing.T) {
	c := newModel(t, 3, 16)
	c.do(state.Command{CreateVDI: &state.CreateVDI{Name: "b", Size: gib, Code: &state.Coding{Data: 1, Parity: 2, Compress: true}}})
	if c.fill([]uint64{100, 100, 100}, "/a", 39, 39); Assess(c.Facts).Find(Key{Code: SpaceLow}) != nil {
		t.Error("a warning with 22 % left")
	}
	c.fill([]uint64{100, 100, 100}, "/a", 41, 41)
	if got := c.remedies(Key{Code: SpaceLow}); got != "add-drive add-drive add-drive | delete-vdis" {
		t.Errorf("with 18 %% left, the remedies are %q", got)
	}
}

func TestAStoppedNodeFreesNoSpaceOfASharedFileSystem(t *testing.T) {
	c := newModel(t, 3, 16)
	c.fill([]uint64{90, 90, 90}, "/a", 0)
	for _, r := range c.Reports {
		r.Drives[0].FileSystem = "root"
	}
	c.kill(2)
	if got := SpaceOf(c.Facts).Pools[0].Available / gib; got != 30 {
		t.Errorf("%d GiB of 90 are available for three copies", got)
	}
}

func TestNewDataTakesCopiesWhileNothingIsEncoded(t *testing.T) {
	c := newModel(t, 3, 16)
	c.codedVDI()
	c.fill([]uint64{100, 100, 100}, "/a", 0, 0)
	if got := SpaceOf(c.Facts).Pools[1].Available / gib; got != 200 {
		t.Errorf("%d GiB are available with 2:1 on three drives of 100", got)
	}
	c.do(state.Command{NodeOut: &state.NodeOut{Node: 2, Out: true}})
	for _, r := range c.Reports {
		r.Shares = []Share{}
	}
	c.Reports[2].Drives[0].State = Failed
	if got := SpaceOf(c.Facts).Pools[1].Available / gib; got != 100 {
		t.Errorf("%d GiB are available while the third node runs without a drive", got)
	}
	c.kill(2)
	if got := SpaceOf(c.Facts).Pools[1].Available / gib; got != 100 {
		t.Errorf("%d GiB are available with two copies on two drives of 100", got)
	}
}

// Each drive counts: the others have room in sum, but one of them cannot take a copy of all.
func TestTryKnowsWhetherADrainFits(t *testing.T) {
	for small, fits := range map[uint64]bool{100: true, 70: false} {
		c := newModel(t, 4, 16)
		c.fill([]uint64{500, 500, small, 100}, "/a", 80)
		settled := Try(c.Facts, Op{Kind: Drain, Subject: OfNode(3)}).Settled()
		drained := settled.Find(Key{Drained, OfNode(3)}) != nil
		if short := settled.Shortages; drained != fits || fits != (len(short) == 0) || !fits && (len(short) != 1 || short[0].Node != 2) {
			t.Errorf("with a drive of %d GiB: drained: %v; %+v", small, drained, short)
		}
	}
}

func TestARebuildThatDoesNotFitIsNotAwaited(t *testing.T) {
	for small, want := range map[uint64]string{100: "start | wait", 70: "start | add-drive"} {
		c := newModel(t, 4, 16)
		c.fill([]uint64{500, 500, small, 100}, "/a", 80)
		c.kill(3)
		c.fill([]uint64{500, 500, small}, "/a")
		c.sizes = map[uint16]poolSize{0: {plain: 80 * gib}}
		d := &c.Reports[2].Drives[0]
		d.Data, d.Writable = 60*gib, d.Writable-60*gib
		if got := c.remedies(Key{Code: CopiesMissing}); got != want {
			t.Errorf("with a drive of %d GiB, the remedies are %q", small, got)
		}
	}
}

func TestTransferMustFitOnEachDrive(t *testing.T) {
	c := newModel(t, 3, 16)
	c.do(state.Command{CreateVDI: &state.CreateVDI{Name: "vm", Size: gib, Copies: 2}})
	c.fill([]uint64{500, 500, 50}, "/a", 0, 60)
	grow, root := state.Command{AlterCopy: &state.AlterCopy{Name: "vm", Copies: 3}}, c.Map.Working("vm").Root
	if short := TransferShortages(c.Facts, grow, root, 120*gib, 180*gib); len(short) != 1 || short[0].Node != 2 || short[0].Missing/gib != 15 {
		t.Errorf("60 GiB on a drive that takes 45: %+v", short)
	}
	if short := TransferShortages(c.Facts, grow, root, 20*gib, 30*gib); len(short) > 0 {
		t.Errorf("a VDI of 10 GiB: %+v", short)
	}
}

// A node of three was replaced by an equal one, which has all groups but one.
func TestTheFillLimitIsRaisedOnlyIfThatEndsTheRebuild(t *testing.T) {
	for _, c := range []struct {
		name          string
		limit         string
		data, refused uint64 // GiB of 1000; the group's mean size is a 128th of the data
		want          string
	}{
		{"the lowest limit that is enough", "default", 925, 8, "95"},
		{"a fuller cluster", "default", 965, 10, "97"},
		{"the group is larger than the mean", "default", 925, 60, "99"},
		{"the group is smaller than the mean", "default", 953, 2, "95"},
		{"no limit is enough", "default", 995, 10, ""},
		{"a limit below the default", "70", 800, 8, "90"},
		{"the highest limit", "99", 995, 10, ""},
		{"nothing waits for space", "default", 800, 0, ""},
	} {
		m := newModel(t, 3, 128)
		m.do(state.Command{Set: &state.Set{Key: "fill-limit", Value: c.limit}})
		m.fill([]uint64{1000, 1000, 1000}, "/a", c.data)
		g := m.Map.Groups[slices.IndexFunc(m.Map.Groups, func(g *state.Group) bool { return g.Primary.Node != 2 })]
		g.InSync = slices.DeleteFunc(g.InSync, func(b state.Member) bool { return b.Node == 2 })
		m.sizes = map[uint16]poolSize{0: {plain: c.data * gib}}
		d, lacking := &m.Reports[2].Drives[0], c.data*gib/128
		d.Data, d.Writable = d.Data-lacking, d.Writable+int64(lacking)
		codes := []Code{CopiesMissing}
		if c.refused > 0 {
			m.Reports[0].Shortages, codes = []Shortage{{Node: 2, Groups: 1, Bytes: c.refused * gib}}, append(codes, NoSpaceToCopy)
		}
		next := Assess(m.Facts).StatusLine("").Next
		if strings.Contains(next, "fill-limit "+c.want) != (c.want != "") {
			t.Errorf("%s: the next step is %q", c.name, next)
		}
		for _, code := range codes {
			got := ""
			for _, r := range Assess(m.Facts).Remedies(Key{Code: code}) {
				if r.Steps[0].Kind == SetFillLimit {
					got += r.Steps[0].Arg
				}
			}
			if got != c.want {
				t.Errorf("%s: %s offers the limit %q, not %q", c.name, code, got, c.want)
			}
		}
	}
}

func TestAFullDriveAffectsOnlyItsPools(t *testing.T) {
	c := newModel(t, 3, 16)
	c.fill([]uint64{100, 100, 100}, "/b")
	c.do(state.Command{CreateVDI: &state.CreateVDI{Name: "slow", Size: gib}})
	c.do(state.Command{CreateVDI: &state.CreateVDI{Name: "fast", Size: gib, Class: "nvme"}})
	c.fill([]uint64{100, 100, 100}, "/b", 10, 100)
	c.Reports[1].Drives[1].Full = true
	v := Assess(c.Facts)
	if slow, fast := v.VDI(c.Map.Working("slow")), v.VDI(c.Map.Working("fast")); slow != VDIHealthy || fast != VDIFull {
		t.Errorf("the VDI on the full drive is %v, and the other %v", fast, slow)
	}
	if f := v.Explained()[0]; f.Code != DriveFull || f.Affected() != "fast" || f.Remedies[0].Steps[0] != (Op{AddDrive, OfNode(1), "nvme"}) {
		t.Errorf("%+v", f)
	}
}

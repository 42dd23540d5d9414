package health

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// View is what follows from some facts. It is not changed after Assess has returned it.
type View struct {
	Facts
	// Findings are ordered, the most urgent first. Explained adds their VDIs and remedies.
	Findings  []Finding
	Groups    Tally
	Survives  Survival
	Space     Space
	Shortages []Shortage

	outage   Code      // why the node does not serve
	assessed time.Time // by the node's own clock, whereas Now goes by most nodes
	logsFull bool      // the quorum is lost for lack of space

	trials sync.Map // see View.settled

	lostLayers layerLosses // of the narrowed disputes

	groups []group
	pools  map[uint16][]VDIHealth // of each group, by its index
	worst  map[uint16]VDIHealth   // of each pool
}

// Assess judges the facts.
func Assess(f Facts) *View {
	v := &View{Facts: f, assessed: f.Now}
	if f.Own == nil {
		v.Own = new(Own)
	} else {
		v.findOutage()
	}
	v.findClocks()
	v.findHistories()
	v.findPeers()
	v.findWaits(v.findFills())
	v.findMirrors()
	v.findSecurity()
	v.findExpiries()
	v.findLevel()
	v.findScrubs()
	v.observe(slices.Concat(v.pathFindings(), v.strainFindings(), backupFindings(f.Map, v.Now), guestFindings(f.Map), exportFindings(f.Map), tenantFindings(f.Map))...)
	v.observe(historyFindings(f.Map, v.Now)...)
	return v.counted().markExpected().markAcknowledged()
}

// counted adds the findings that operations can change, which are all that a trial needs.
func (v *View) counted() *View {
	f := &v.Facts
	if f.Map.Formatted() && !f.Stale {
		v.observe(stallFindings(f)...)
		v.groups = f.count()
		v.Groups = tally(f.Map, v.groups)
		v.findData()
		v.findNodes()
		v.findDrives()
		v.findExposure()
		v.findCodes()
		v.findSpace()
		v.findFullDrives()
		v.rateGroups()
	} else {
		v.findFullDrives()
	}
	v.keepQuotas()
	v.sortFindings()
	return v
}

func (v *View) sortFindings() {
	slices.SortStableFunc(v.Findings, func(a, b Finding) int {
		return cmp.Or(cmp.Compare(b.Severity.rank(), a.Severity.rank()), cmp.Compare(order[a.Code], order[b.Code]),
			cmp.Compare(a.Subject.Node, b.Subject.Node), cmp.Compare(a.Subject.Name, b.Subject.Name))
	})
}

// add makes a finding that affects the VDIs of these groups. The result is valid until the next
// call.
func (v *View) add(k Key, text string, groups ...state.GroupID) *Finding {
	since, known := v.Since[k]
	if !known {
		since = cmp.Or(v.assessed, v.Now)
	}
	v.Findings = append(v.Findings, Finding{Key: k, Severity: k.Code.Kind().Severity, Since: since, Text: text, Extent: len(groups), groups: groups})
	f := &v.Findings[len(v.Findings)-1]
	if k.Subject.Kind != "" {
		f.About = v.name(k.Subject)
	}
	return f
}

// observe adds findings that come with their VDIs and remedies, since no trial could judge these.
func (v *View) observe(list ...Finding) {
	for _, seen := range list {
		if v.Find(seen.Key) == nil {
			f := v.add(seen.Key, seen.Text, seen.groups...)
			f.VDIs, f.Remedies, f.observed = seen.VDIs, seen.Remedies, true
			f.Severity = cmp.Or(seen.Severity, f.Severity)
			f.Extent += seen.Extent + len(seen.VDIs)
		}
	}
}

// Find returns the finding with this key, or nil.
func (v *View) Find(k Key) *Finding {
	if i := slices.IndexFunc(v.Findings, func(f Finding) bool { return f.Key == k }); i >= 0 {
		return &v.Findings[i]
	}
	return nil
}

// All returns the findings with this code.
func (v *View) All(code Code) (list []Finding) {
	for _, f := range v.Findings {
		if f.Code == code {
			list = append(list, f)
		}
	}
	return list
}

// explainedMax is how many findings of one code get remedies. Each costs several trials, and a
// hundred nodes that are down need no hundred answers.
const explainedMax = 8

// Explained returns the findings with their VDIs and remedies.
func (v *View) Explained() []Finding {
	return v.completed(func(f *Finding) []Remedy { return v.Remedies(f.Key) })
}

// Listed returns the findings with their VDIs. It makes no trials, so it suits periodic use.
func (v *View) Listed() []Finding { return v.completed(func(*Finding) []Remedy { return nil }) }

// Short is Explained for the short status. While there is trouble, only the troubles get a remedy,
// and only those of Brief. The others, such as the removal of a node, take most of the time.
func (v *View) Short() []Finding {
	if !slices.ContainsFunc(v.Findings, Finding.IsTrouble) {
		return v.Explained()
	}
	return v.completed(func(f *Finding) []Remedy {
		if f.IsTrouble() {
			return Brief(v.remedies(f.Key, true))
		}
		return nil
	})
}

// Brief returns the remedies that the short status shows. That is the best one, and for the lost
// data of a fill also the zeros, since the best one needs the source that was given up.
func Brief(remedies []Remedy) (list []Remedy) {
	for i, r := range remedies {
		if i == 0 || slices.ContainsFunc(r.Steps, func(op Op) bool { return op.Kind == GiveUpFill && op.Arg == "zeros" }) {
			list = append(list, r)
		}
	}
	return list
}

func (v *View) completed(remedies func(*Finding) []Remedy) []Finding {
	list, seen := slices.Clone(v.Findings), map[Code]int{}
	for i := range list {
		f := &list[i]
		f.VDIs, f.Remedies = nil, nil
		if seen[f.Code]++; seen[f.Code] <= explainedMax {
			f.VDIs, f.VDICount = v.vdisOf(&v.Findings[i])
			f.Remedies = remedies(f)
		}
	}
	return list
}

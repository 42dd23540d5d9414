package robot

import (
	"fmt"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
)

// explains has the codes that account for each trouble of a guest.
var explains = map[outcome][]health.Code{
	waits: {health.NoQuorum, health.Electing, health.Rescuing, health.Superseded, health.Joining, health.CutOff, health.LogFull,
		health.DataLost, health.DataAway, health.Returning, health.TooFewCopies, health.RequestsWait, health.NodeUnknown},
	ioError: {health.DataDamaged},
	noSpace: {health.DriveFull},
}

// promises has the codes that say that some guest has a trouble now.
var promises = map[health.Code]outcome{
	health.NoQuorum: waits, health.DataLost: waits, health.DataAway: waits, health.Returning: waits,
	health.TooFewCopies: waits, health.RequestsWait: waits, health.DataDamaged: ioError,
}

// testTruth compares the findings with what the guests get, until both agree.
func (r *robot) testTruth() {
	untruth, patience := "", 2*time.Second
	if r.isSlow() {
		// A guest may have no other way to its data than the slow link, which is no finding.
		// It gets a third of that link or more. The rest carries replication and large pings.
		patience = 2*failover + time.Duration(3*len(r.cells())*cellBytes/slowLinkSpeed)*time.Second
	}
	for end := time.Now().Add(lag); time.Now().Before(end); time.Sleep(2 * time.Second) {
		e, m := r.visit(patience), r.contact()
		if m == nil {
			return
		}
		st := r.look(m)
		if untruth = r.contradiction(e, st.Findings); untruth == "" {
			r.notef("%v; %v reports %v", e, m, codesOf(st.Findings))
			return
		}
		untruth += fmt.Sprintf(": %v; %v reports %v", e.byGroup(r.w.Map()), m, codesOf(st.Findings))
	}
	r.fatalf("%s", untruth)
}

func (r *robot) expectFinding(code health.Code) {
	r.expect(lag, "the finding "+string(code), func() bool { return slices.Contains(codesOf(r.look(r.contact()).Findings), code) })
}

func (r *robot) contradiction(e experience, findings []health.Finding) string {
	for _, o := range e.troubles() {
		for _, name := range e.who(o) {
			explained := slices.ContainsFunc(findings, func(f health.Finding) bool {
				if f.Code == health.NodeUnusable { // it names VDIs only if they wait for that node
					return o == waits && slices.Contains(f.VDIs, name)
				}
				return slices.Contains(explains[o], f.Code) && affects(f, name)
			})
			if !explained {
				return fmt.Sprintf("%s %s, and no finding says so", name, o)
			}
		}
	}
	for _, f := range findings {
		// A guest that waits cannot tell what else it would get.
		if o, ok := promises[f.Code]; ok && !slices.ContainsFunc(append(e.who(o), e.who(waits)...), func(name string) bool { return affects(f, name) }) {
			return fmt.Sprintf("the finding is %s, and none of its guests %s", f.Code, o)
		}
	}
	return ""
}

// affects is true for all VDIs if the finding names none.
func affects(f health.Finding, vdi string) bool {
	return f.VDICount == 0 || slices.Contains(f.VDIs, vdi)
}

func codesOf(findings []health.Finding) (codes []health.Code) {
	for _, f := range findings {
		codes = append(codes, f.Code)
	}
	return slices.Compact(codes)
}

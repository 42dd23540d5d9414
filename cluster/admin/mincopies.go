package admin

import "github.com/sheepdog-go/sheepdog/cluster/state"

// MinCopiesWarning returns a warning if a pool's min-copies is below its default, and "" otherwise.
func (st *Status) MinCopiesWarning() string {
	for _, p := range st.Pools {
		if p.MinCopies < state.DefaultMinCopies(p.Copies) {
			return "with min-copies 1, a write may be stored on one node only, and is lost if that node's drive fails. " +
				"`sheep cluster set min-copies default` restores the safe value."
		}
	}
	return ""
}

package manage

import (
	"cmp"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// NextClass is the class that a VDI is changing to, or "".
func NextClass(m *state.Map, v *state.VDI) string {
	if class := m.Destination(v).Class; class != m.ClassOf(v) {
		return cmp.Or(class, state.AnyClass)
	}
	return ""
}

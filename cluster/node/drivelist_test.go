package node

import (
	"slices"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Whatever a drive's list says, every drive that the map names is accounted for. One that is not
// marked as failed must prove that it knows the last incarnation.
func FuzzDriveList(f *testing.F) {
	f.Add(`{"version":1,"node":"n","cluster":"c","first":"/a","drives":[{"uuid":"a","dir":"/a"},{"uuid":"b","dir":"/b","state":"missing"}]}`)
	f.Add(`{"version":1,"node":"n","drives":[{"uuid":"b","state":"failed"},{"uuid":"x","dir":"/x"}]}`)
	f.Add(`{"version":2,"node":"n"}`)
	f.Add(`[`)
	old := &state.Node{Inc: 7, Disks: []state.Disk{{UUID: "a"}, {UUID: "b"}}}
	f.Fuzz(func(t *testing.T, text string) {
		h := inheritance{at: map[string]string{"b": "/b"}}
		if l := parseDriveList([]byte(text)); l != nil {
			h.list = *l
		}
		known := h.knownDisks(old, "/first")
		for _, d := range old.Disks {
			if !slices.ContainsFunc(known, func(k knownDisk) bool { return k.UUID == d.UUID }) {
				t.Errorf("drive %s is not among %+v", d.UUID, known)
			}
		}
		for _, k := range known {
			if k.Dir == "" || k.State != DiskFailed && k.State != DiskMissing && (k.Inc != old.Inc || !usedBy(old, k.UUID)) {
				t.Errorf("drive %+v", k)
			}
		}
	})
}

package node

import (
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/events"
	"github.com/sheepdog-go/sheepdog/cluster/nodedir"
)

func TestAFailureAndAReturnAreOneEventEach(t *testing.T) {
	log, before := events.InMemory("a:1"), new(identity)
	for _, state := range []nodedir.DiskState{"", DiskFailed, DiskFailed, DiskFilling, DiskInUse} {
		after := &identity{Disks: []knownDisk{{UUID: "u", Dir: "/d", State: state, Why: "EIO"}}}
		recordDrives(log, before, after)
		before = after
	}
	if list, _ := log.Read(events.Filter{}); len(list) != 2 || list[0].Text != "Node a:1 put the failed drive /d in quarantine: EIO" ||
		list[1].Text != "Node a:1 took the failed drive /d back" {
		t.Error(list)
	}
}

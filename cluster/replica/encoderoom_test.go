package replica

import "testing"

// The encoder may ask for a group whose local copy was dropped since its work began. That must not
// add a drive to those that WatchDrives polls.
func TestCrowdingOfAGroupWithoutADrive(t *testing.T) {
	e := &Engine{}
	e.codes.active.Store(true)
	if flags := e.crowding(nil); flags != 0 {
		t.Errorf("the flags are %#x", flags)
	}
	for s := range e.disks.rooms.Range {
		t.Errorf("the store %v is watched", s)
	}
}

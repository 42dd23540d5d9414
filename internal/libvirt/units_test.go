package libvirt

import (
	"strings"
	"testing"
)

// A guest outlasts `systemctl isolate`. So must its servers, and the units that order their end.
func TestServersOutlastAnIsolate(t *testing.T) {
	for _, name := range []string{"sheep.service", "sheep-nbd@.service", "sheep-turn.service", "sheep-announce.service",
		"sheep-clients.target", "sheep-guests.target"} {
		section, _, _ := strings.Cut(read("../../scripts/systemd/"+name), "[Service]")
		if !strings.Contains(section, "\nIgnoreOnIsolate=yes\n") {
			t.Errorf("an isolate would stop %s", name)
		}
	}
}

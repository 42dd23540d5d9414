package libvirt

import (
	"strings"
	"testing"
)

// A guest outlasts `systemctl isolate`. So must its servers, and the units that order their end.
func TestServersOutlastAnIsolate(t *testing.T) {
	for _, name := range []string{"sheep.service", "sheep-nbd@.service", "sheep-turn.service", "sheep-announce.service",
		"sheep-revive.service", "sheep-fill@.service", "sheep-clients.target", "sheep-guests.target"} {
		section, _, _ := strings.Cut(read("../../../scripts/systemd/"+name), "[Service]")
		if !strings.Contains(section, "\nIgnoreOnIsolate=yes\n") {
			t.Errorf("an isolate would stop %s", name)
		}
	}
}

func TestDC2DirectIsForGuestsThatReconnect(t *testing.T) {
	reconnects := strings.Replace(domain, "</source>", "<reconnect delay='300'/></source>", 1)
	with := func(old, text string) string { return strings.Replace(reconnects, old, text, 1) }
	run(t, "in turn", func(t *testing.T, r *rig) {
		direct := func(guest, name, definition string, want bool) {
			t.Helper()
			r.check(r.hook.Do(r.Ctx, guest, name, strings.NewReader(definition)))
			if exists(r.hook.Root+"/run/sheep-nbd/vm.direct") != want {
				t.Errorf("after %s, --direct is not %v for %s", name, want, definition)
			}
		}
		for _, definition := range []string{reconnects, domain, with("300", "0"), with("300", "2"),
			with("</disk>", "<readonly/></disk>")} {
			direct("vm", "prepare begin", definition, definition == reconnects)
			direct("vm", "release end", definition, false)
		}
		r.nothingIsLeft()

		r.write("/etc/sheepdog/nbdtab", "vm vm -t -k /run/sheep-nbd/vm.sock")
		direct("vm", "prepare begin", reconnects, false)
	})
}

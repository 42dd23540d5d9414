package wire

import (
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"
)

func TestOwnAddressIsTheFixedOne(t *testing.T) {
	addr := func(prefix string, flags uint8, added uint32) machineAddr {
		return machineAddr{Prefix: netip.MustParsePrefix(prefix), flags: flags, added: added}
	}
	fixed := addr("fd00::2/64", 0, 50)
	for name, c := range map[string]struct {
		other            machineAddr
		registered, want string
	}{
		"floating, and older":    {other: addr("fd00::9/128", 0, 10), want: "fd00::2"},
		"added later":            {other: addr("fd00::9/64", 0, 90), want: "fd00::2"},
		"temporary":              {other: addr("fd00::9/64", unix.IFA_F_TEMPORARY, 10), want: "fd00::2"},
		"deprecated":             {other: addr("fd00::9/64", unix.IFA_F_DEPRECATED, 10), want: "fd00::2"},
		"in another subnet":      {other: addr("fd01::9/64", 0, 10), registered: "[fd01::9]:7000", want: "fd00::2"},
		"registered":             {other: addr("fd00::9/128", 0, 90), registered: "[fd00::9]:7000", want: "fd00::9"},
		"registered one is gone": {other: addr("fd00::9/128", 0, 90), registered: "[fd00::7]:7000", want: "fd00::2"},
	} {
		got, _ := chooseAddress([]machineAddr{c.other, fixed}, fixed.Masked(), func() []string { return []string{c.registered} })
		if got.String() != c.want {
			t.Errorf("%s: %v, want %s", name, got, c.want)
		}
	}
}

func TestKernelKnowsTheLoopback(t *testing.T) {
	own, found := OwnAddress(netip.MustParsePrefix("127.0.0.0/31"), nil)
	if !found || own.String() != "127.0.0.1" || !Routed(own, own.Next()) {
		t.Errorf("found %v, which is routed to the next address: %v", own, Routed(own, own.Next()))
	}
}

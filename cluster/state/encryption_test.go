package state

import "testing"

func wrappedBy(key string, serial uint32) *Encryption {
	return &Encryption{Cipher: "c", DataKey: "d", Wrap: "w", Key: key, Wrapped: key, Serial: serial}
}

func TestChangeKeyRefusals(t *testing.T) {
	p := newPassed(t)
	change := func(name string, to *Encryption) Command { return Command{ChangeKey: &ChangeKey{Name: name, To: *to}} }
	p.refused(Command{CreateVDI: &CreateVDI{Name: "secret", Size: 512, Encryption: wrappedBy("a\nb", 0)}}, Invalid, "letters")
	p.ok(Command{CreateVDI: &CreateVDI{Name: "secret", Size: 512, Encryption: wrappedBy("old", 0)}})
	p.refused(change("vm", wrappedBy("new", 1)), Invalid, "not encrypted")
	p.refused(change("none", wrappedBy("new", 1)), Missing, "")
	p.refused(change("secret", wrappedBy("", 1)), Invalid, "letters")
	foreign := wrappedBy("new", 1)
	foreign.DataKey = "other"
	p.refused(change("secret", foreign), Stale, "meanwhile")

	before := p.m
	p.ok(change("secret", wrappedBy("new", 1)))
	p.refused(change("secret", wrappedBy("rival", 1)), Stale, "meanwhile")
	if was, is := before.Working("secret").Encryption.Key, p.m.Working("secret").Encryption.Key; was != "old" || is != "new" {
		t.Errorf("the earlier map has key %q, the later one %q", was, is)
	}
}

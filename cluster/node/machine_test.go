package node

import "testing"

const netDev = `Inter-|   Receive                                                |  Transmit
 face |bytes    packets errs drop fifo frame compressed multicast|bytes    packets errs drop fifo colls carrier compressed
    lo:  900 9 0 0 0 0 0 0  900 9 0 0 0 0 0 0
  eth0:1000 5 0 0 0 0 0 0 2000 7 0 0 0 0 0 0
  eth1:   30 5 0 0 0 0 0 0   40 7 0 0 0 0 0 0
`

func TestLinkBytesAreThoseOfTheNamedInterfaces(t *testing.T) {
	if in, out := parseLinkBytes(netDev, []string{"eth0", "eth1"}); in != 1030 || out != 2040 {
		t.Errorf("%d bytes in and %d out", in, out)
	}
}

func FuzzLinkBytes(f *testing.F) {
	f.Add(netDev)
	f.Add("eth0: -1")
	f.Fuzz(func(t *testing.T, text string) {
		parseLinkBytes(text, []string{"eth0"})
		if in, out := parseLinkBytes(text, nil); in+out != 0 {
			t.Errorf("no interface has %d bytes in and %d out", in, out)
		}
	})
}

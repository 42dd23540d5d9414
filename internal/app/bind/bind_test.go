package bind

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

func TestAddress(t *testing.T) {
	var boot, now time.Time // a resolver that answers from boot on
	resolve = func(_ context.Context, host string) ([]netip.Addr, error) {
		switch {
		case time.Now().Before(boot):
			return nil, fmt.Errorf("resolve: %w", &net.DNSError{Err: "refused", Name: host, IsTemporary: true})
		case host == "here":
			return []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("127.0.0.5")}, nil
		case host == "there":
			return []netip.Addr{netip.MustParseAddr("192.0.2.1")}, nil
		}
		return nil, fmt.Errorf("resolve: %w", &net.DNSError{Err: "no such host", Name: host, IsNotFound: true})
	}
	t.Cleanup(func() { resolve = wire.Resolve })
	for _, c := range []struct {
		address, want string
		boot, took    time.Duration
	}{
		{"127.0.0.1:7000", "127.0.0.1:7000", time.Hour, 0},
		{"[::1]:7000", "[::1]:7000", time.Hour, 0},
		{"[fe80::1%lo]:7000", "[fe80::1%lo]:7000", time.Hour, 0},
		{":7000", ":7000", time.Hour, 0},
		{"here:7000", "127.0.0.5:7000", 0, 0}, // the one of its addresses that this machine has
		{"here:7000", "127.0.0.5:7000", 10 * time.Second, 10 * time.Second},
		{"here:7000", "", time.Hour, tryFor},
		{"there:7000", "", 0, 0},
		{"nowhere:7000", "", 0, 0},
		{"no port", "no port", 0, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			now = time.Now()
			boot = now.Add(c.boot)
			var log bytes.Buffer
			got, err := Address(t.Context(), c.address, slog.New(slog.NewTextHandler(&log, nil)))
			if got != c.want || (c.want == "" || c.address == "no port") != (err != nil) || time.Since(now) != c.took {
				t.Errorf("%s: %q, %v after %v", c.address, got, err, time.Since(now))
			}
			if told := bytes.Count(log.Bytes(), []byte("retrying")); (c.took > 0) != (told == 1) {
				t.Errorf("%s: told %d times", c.address, told)
			}
		})
	}
}

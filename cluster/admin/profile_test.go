package admin_test

import (
	"bytes"
	"errors"
	"sync"
	"syscall"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
)

func TestProfiles(t *testing.T) {
	_, clients := start(t, 1)
	c, gzip := clients[0], []byte{0x1f, 0x8b}
	for _, kind := range manage.ProfileKinds[1:] {
		if b, err := c.Profile(t.Context(), kind, 0); err != nil || !bytes.HasPrefix(b, gzip) {
			t.Errorf("%s: %.20q, %v", kind, b, err)
		}
	}
	for path, status := range map[string]int{"cmdline": 404, "heap?seconds=1": 400, "goroutine?debug=2": 400,
		"cpu?seconds=0": 400, "cpu?seconds=301": 400, "cpu?seconds=x": 400} {
		if resp, answer := call(t, c, "GET /v1/profile/"+path, ""); resp.StatusCode != status {
			t.Errorf("%s: %s %.100q", path, resp.Status, answer)
		}
	}
	var wg sync.WaitGroup
	var profiles [2][]byte
	var errs [2]error
	for i := range errs {
		wg.Go(func() { profiles[i], errs[i] = c.Profile(t.Context(), "cpu", 2) })
	}
	wg.Wait()
	if err := errors.Join(errs[:]...); !errors.Is(err, syscall.EBUSY) || !bytes.HasPrefix(append(profiles[0], profiles[1]...), gzip) {
		t.Errorf("two CPU profiles at once: %v", err)
	}
}

package nbd

import (
	"testing"
	"time"
)

func TestObserveExport(t *testing.T) {
	seen := make(chan string, 2)
	tell := func(who string) Observer {
		return func(Op, uint64, time.Duration, uint32) { seen <- who }
	}
	r, _ := memRig(t, func(c *Config) { c.Observe, c.ObserveExport = tell("all"), tell })
	r.ready(t, "disk", simpleReplies).ask(cmdTrim, 0, 0, 4096)
	if a, b := <-seen, <-seen; a != "all" || b != "disk" {
		t.Errorf("observed by %s and %s", a, b)
	}
}

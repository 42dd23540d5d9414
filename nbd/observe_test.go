package nbd

import (
	"net"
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

func TestErrorThatNoClientGetsIsNotObserved(t *testing.T) {
	r, _ := memRig(t, func(c *Config) {
		c.Observe = func(op Op, _ uint64, _ time.Duration, code uint32) { t.Errorf("observed %v with code %d", op, code) }
	})
	w := r.ready(t, "disk", extendedReplies)
	within(t, "the session to begin", func() bool { return r.srv.Stats().Sessions == 1 })
	w.nc.(*net.UnixConn).CloseRead()
	w.send(extRequest(cmdTrim, 0, 1, testSize, 4096))
	within(t, "the session to end", func() bool { return r.srv.Stats().Sessions == 0 })
}

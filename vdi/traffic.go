package vdi

import (
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/admin/traffic"
	"github.com/sheepdog-go/sheepdog/nbd"
)

// CountIn returns an observer that counts NBD requests in c. It leaves out hints and questions.
func CountIn(c *traffic.Counter) nbd.Observer {
	return func(op nbd.Op, length uint64, took time.Duration, code uint32) {
		switch op {
		case nbd.OpRead:
			c.Observe(traffic.Read, length, took, code != 0)
		case nbd.OpWrite:
			c.Observe(traffic.Write, length, took, code != 0)
		case nbd.OpFlush:
			c.Observe(traffic.Flush, 0, took, code != 0)
		case nbd.OpTrim, nbd.OpWriteZeroes:
			c.Observe(traffic.Discard, length, took, code != 0)
		}
	}
}

package nvme

import (
	"github.com/sheepdog-go/sheepdog/internal/nvme/internal/proto"
)

// adminCommand handles a command of the admin queue. None waits for memory or for a Device, and
// only the first ANA log for the Backend.
func (c *controller) adminCommand(cmd *proto.Command) answer {
	if c.ctx.Err() != nil {
		return answer{status: proto.PathError} // and the keep-alive timer runs out
	}
	if c.config&proto.ConfigEnable == 0 {
		return answer{status: proto.SequenceError}
	}
	c.heardKeepAlive = c.heardKeepAlive || cmd.Opcode() == proto.OpKeepAlive
	c.heard()
	switch cmd.Opcode() {
	case proto.OpKeepAlive:
		c.mu.Lock()
		missed := c.missed
		c.mu.Unlock()
		if missed {
			c.refresh()
		}
		return answer{}
	case proto.OpEvent:
		return c.requestEvent(cmd.ID())
	case proto.OpIdentify:
		return c.identify(byte(cmd.Dword(10)), cmd.Namespace())
	case proto.OpGetLog:
		return c.logPage(cmd)
	case proto.OpGetFeatures:
		return c.feature(byte(cmd.Dword(10)))
	case proto.OpSetFeatures:
		return c.setFeature(byte(cmd.Dword(10)), cmd.Dword(11))
	case proto.OpAbort:
		return answer{result: 1} // not aborted
	}
	return answer{status: proto.InvalidOpcode}
}

func (c *controller) feature(id byte) answer {
	switch id {
	case proto.FeatureQueues:
		return answer{result: (ioQueuesMax-1)<<16 | (ioQueuesMax - 1)}
	case proto.FeatureEvents:
		return answer{result: uint64(c.eventMask)}
	case proto.FeatureKeepAlive:
		return answer{result: uint64(c.keepAlive.Milliseconds())}
	}
	return answer{status: proto.InvalidField}
}

func (c *controller) setFeature(id byte, value uint32) answer {
	switch id {
	case proto.FeatureQueues:
		return c.feature(id)
	case proto.FeatureEvents:
		c.eventMask = value
		return answer{}
	}
	return answer{status: proto.InvalidField}
}

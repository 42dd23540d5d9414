package nvme

import (
	"fmt"
	"hash/fnv"
	"net/netip"
	"strconv"

	"github.com/sheepdog-go/sheepdog/internal/nvme/internal/proto"
)

// logPage answers Get Log Page. Bytes beyond a log's end are zero.
func (c *controller) logPage(cmd *proto.Command) answer {
	id, offset := byte(cmd.Dword(10)), cmd.Qword(12)
	length := 4 * (uint64(cmd.Dword(10)>>16|cmd.Dword(11)<<16) + 1)
	if length > adminDataMax || offset%4 != 0 || offset > 1<<40 {
		return answer{status: proto.InvalidField}
	}
	if c.discovery != (id == proto.LogDiscovery) {
		return answer{status: proto.InvalidLog}
	}
	data, p := make([]byte, length), make(page, 64)
	switch id {
	case proto.LogDiscovery:
		return c.discoveryLog(data, offset)
	case proto.LogErrors:
	case proto.LogHealth:
		p[3] = 100 // spare capacity, in percent
	case proto.LogFirmware:
		p[0] = 1 // the active slot
		p.ascii(8, 8, c.srv.cfg.Firmware)
	case proto.LogChanged:
		c.changedLog(p, cmd.Dword(10)&(1<<15) != 0)
	case proto.LogANA:
		c.awaitFirstState()
		c.anaLog(p, cmd.Dword(10)&(1<<8) != 0)
	default:
		return answer{status: proto.InvalidLog}
	}
	copy(data, p[min(offset, uint64(len(p))):])
	return answer{data: data}
}

func (c *controller) changedLog(p page, retain bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.namespaceChanged {
		p.put32(0, namespaceID)
	}
	c.namespaceChanged = c.namespaceChanged && retain
}

// anaLog describes the one ANA group.
//
//	| changes 8 | groups 2 | reserved 6 |
//	| group 4 | namespaces 4 | changes 8 | state 1 | reserved 15 | namespace 4 |
func (c *controller) anaLog(p page, groupsOnly bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	p.put64(0, c.anaChanges)
	p.put16(8, 1)
	p.put32(16, anaGroup)
	p.put64(24, c.anaChanges+1)
	p[32] = proto.ANAInaccessible
	if c.turn != nil && !c.turn.gone.Load() {
		p[32] = proto.ANAOptimized
	}
	if !groupsOnly {
		p.put32(20, 1)
		p.put32(48, namespaceID)
	}
}

// discover returns the host's paths and their generation, and false if they are not known now.
// Without notify, the caller passes the result to the host.
func (c *controller) discover(notify bool) ([]Path, uint64, bool) {
	c.lookupMu.Lock()
	defer c.lookupMu.Unlock()
	paths, err := c.srv.backend.Discover(c.host)
	if final(err) {
		c.close(err)
	}
	sum := fnv.New64a()
	for _, p := range paths {
		fmt.Fprintln(sum, p.Subsystem, p.Addr, p.Port)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil {
		c.missed = c.missed || !notify
		return nil, 0, false
	}
	changed := sum.Sum64() != c.paths
	if changed && c.pathChanges > 0 || c.missed && notify {
		c.notifyLocked(proto.EventDiscovery)
	}
	if changed {
		c.paths = sum.Sum64()
		c.pathChanges++
	}
	c.missed = false
	return paths, c.pathChanges, true
}

// discoveryLog fills data with the discovery log from an offset on.
func (c *controller) discoveryLog(data []byte, offset uint64) answer {
	paths, generation, ok := c.discover(false)
	if !ok {
		return answer{status: proto.PathError}
	}
	p := make(page, proto.DiscoveryEntryLen)
	for rest := data; len(rest) > 0; {
		clear(p)
		if i := offset / proto.DiscoveryEntryLen; i == 0 {
			p.put64(0, generation)
			p.put64(8, uint64(len(paths)))
		} else if i <= uint64(len(paths)) {
			c.discoveryEntry(p, paths[i-1])
		}
		n := copy(rest, p[offset%proto.DiscoveryEntryLen:])
		rest, offset = rest[n:], offset+uint64(n)
	}
	return answer{data: data}
}

func (c *controller) discoveryEntry(p page, path Path) {
	addr := path.Addr.Addr().Unmap()
	if local, err := netip.ParseAddrPort(c.admin.conn.LocalAddr().String()); err == nil && addr.IsUnspecified() {
		addr = local.Addr().Unmap()
	}
	// TREQ stays "not specified": nvme-cli 2.3 takes "not required" as an offer of TLS, and fails.
	p[0], p[1], p[2] = 3, 1, 2 // TCP, IPv4, an NVM subsystem
	if addr.Is6() {
		p[1] = 2
	}
	p.put16(4, path.Port)                                // PORTID
	p.put16(6, proto.AnyController)                      // CNTLID
	p.put16(8, 32)                                       // ASQSZ
	p.ascii(32, 32, strconv.Itoa(int(path.Addr.Port()))) // TRSVCID
	copy(p[256:511], path.Subsystem)                     // SUBNQN
	p.ascii(512, 256, addr.WithZone("").String())        // TRADDR
}

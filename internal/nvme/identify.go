package nvme

import (
	"encoding/hex"
	"fmt"
	"math/bits"

	"github.com/sheepdog-go/sheepdog/internal/nvme/internal/proto"
)

const (
	model    = "Sheepdog"
	anaGroup = 1
	pageSize = 4096 // the unit of transfer limits, and the best size and alignment for changes
)

// page is a data structure for the host. The comments at its users give the fields' names in the
// specification.
type page []byte

func (p page) put16(at int, v uint16) { proto.LE.PutUint16(p[at:], v) }
func (p page) put32(at int, v uint32) { proto.LE.PutUint32(p[at:], v) }
func (p page) put64(at int, v uint64) { proto.LE.PutUint64(p[at:], v) }

// ascii sets a field of n bytes, padded with spaces.
func (p page) ascii(at, n int, s string) { copy(p[at:at+n], fmt.Sprintf("%-*s", n, s)) }

// identify answers Identify.
func (c *controller) identify(what byte, namespace uint32) answer {
	p := make(page, proto.IdentifyLen)
	switch {
	case what == proto.IdentifyController:
		c.identifyController(p)
	case c.discovery:
		return answer{status: proto.InvalidField}
	case what == proto.IdentifyActiveList:
		if namespace < namespaceID {
			p.put32(0, namespaceID)
		}
	case what == proto.IdentifySetController:
		p.put32(4, trimMax/BlockSize) // DMRSL
	case what != proto.IdentifyNamespace && what != proto.IdentifyDescriptors && what != proto.IdentifySetNamespace:
		return answer{status: proto.InvalidField}
	case namespace != namespaceID:
		return answer{status: proto.InvalidNamespace}
	case what == proto.IdentifyDescriptors:
		p[0], p[1] = 3, 16 // a UUID
		copy(p[4:], c.info.Load().UUID[:])
	case what == proto.IdentifyNamespace:
		info, ok := c.lookup(false)
		if !ok {
			return answer{status: proto.PathError} // never a stale size (NV6)
		}
		identifyNamespace(p, &info)
	}
	return answer{data: p}
}

func (c *controller) identifyController(p page) {
	p.ascii(4, 20, hex.EncodeToString(c.info.Load().UUID[:10])) // SN
	p.ascii(24, 40, model)                                      // MN
	p.ascii(64, 8, c.srv.cfg.Firmware)                          // FR
	p.put16(78, c.id)                                           // CNTLID
	p.put32(80, version)                                        // VER
	p.put32(96, 1)                                              // CTRATT: 128-bit host IDs
	p[260] = 1<<1 | 1                                           // FRMW: one slot, read-only
	p[261] = 1 << 2                                             // LPA: logs take an offset
	p.put16(320, 1)                                             // KAS: 100 ms
	p.put16(514, queueEntries)                                  // MAXCMD
	p.put32(536, 1<<20|1)                                       // SGLS, with offsets
	copy(p[768:], c.subsystem)                                  // SUBNQN
	// AERL stays 0, for one event request: the proof of life needs that. VWC stays 0 (NV5).
	if c.discovery {
		p[77] = byte(bits.TrailingZeros(adminDataMax / pageSize)) // MDTS
		p.put32(92, 1<<31)                                        // OAES: discovery log changes
		p[111] = 2                                                // CNTRLTYPE
		return
	}
	p[76] = 1<<3 | 1<<1 | 1                                  // CMIC: ANA, many controllers and ports
	p[77] = byte(bits.TrailingZeros(TransferMax / pageSize)) // MDTS
	p.put32(92, 1<<11|1<<8)                                  // OAES: ANA and namespace changes
	p[111] = 1                                               // CNTRLTYPE
	p[342] = 10                                              // ANATT, in seconds
	p[343] = 1<<6 | 1<<2 | 1                                 // ANACAP: fixed group, two states
	p.put32(344, anaGroup)                                   // ANAGRPMAX
	p.put32(348, 1)                                          // NANAGRPID
	p[512], p[513] = 0x66, 0x44                              // SQES, CQES
	p.put32(516, namespaceID)                                // NN
	p.put16(520, 1<<3|1<<2)                                  // ONCS: Write Zeroes, Dataset Management
	p.put32(540, 1)                                          // MNAN
	p.put32(1792, (64+inCapsuleMax)/16)                      // IOCCSZ
	p.put32(1796, 1)                                         // IORCSZ
	p[1803] = 1                                              // MSDBD
}

func identifyNamespace(p page, info *Subsystem) {
	for _, at := range []int{0, 8, 16} { // NSZE, NCAP, NUSE
		p.put64(at, info.Size/BlockSize)
	}
	p[24] = 1 << 4                             // NSFEAT: the next four are valid
	for _, at := range []int{64, 66, 68, 70} { // NPWG, NPWA, NPDG, NPDA
		p.put16(at, pageSize/BlockSize-1)
	}
	p.put16(72, TransferMax/BlockSize-1) // NOWS
	p[30] = 1                            // NMIC: shared
	p.put32(92, anaGroup)                // ANAGRPID
	if info.Physical4K {                 // Linux takes the smaller of NPWG and NAWUPF
		p[24] |= 1 << 1                            // NSFEAT: the atomic sizes are valid
		for _, at := range []int{34, 36, 40, 44} { // NAWUN, NAWUPF, NABSN, NABSPF
			p.put16(at, pageSize/BlockSize-1)
		}
	}
	if info.ReadOnly {
		p[99] = 1 // NSATTR
	}
	p[130] = byte(bits.TrailingZeros(BlockSize)) // LBADS of format 0
}

package proto

import (
	"bytes"
	"fmt"
)

// Command is a submission queue entry.
//
//	| opcode 1 | flags 1 | ID 2 | namespace, or fabrics type 4 | reserved 16 |
//	| SGL: offset 8, length 4, reserved 3, type 1 | dwords 10 to 15 |
type Command [64]byte

func (c *Command) Opcode() byte      { return c[0] }
func (c *Command) Fused() bool       { return c[1]&3 != 0 }
func (c *Command) ID() uint16        { return LE.Uint16(c[2:]) }
func (c *Command) Namespace() uint32 { return LE.Uint32(c[4:]) }
func (c *Command) FabricsType() byte { return c[4] }
func (c *Command) DataLen() uint32   { return LE.Uint32(c[32:]) }

// Dword returns command dword i.
func (c *Command) Dword(i int) uint32 { return LE.Uint32(c[4*i:]) }

// Qword returns command dwords i and i+1.
func (c *Command) Qword(i int) uint64 { return LE.Uint64(c[4*i:]) }

// The types of SGL descriptor.
const (
	sglInCapsule = 0x01
	sglTransport = 0x5a
)

// InCapsule reports whether the command's data is the n bytes in its capsule.
func (c *Command) InCapsule(n int) bool {
	return c[39] == sglInCapsule && c.Qword(6) == 0 && c.DataLen() == uint32(n)
}

// ByTransport reports whether the command's data travels in data PDUs.
func (c *Command) ByTransport() bool { return c[39] == sglTransport }

// NewCommand returns a command with the given dwords from 10 on.
func NewCommand(opcode byte, namespace uint32, dwords ...uint32) Command {
	c := Command{0: opcode, 1: 0x40, 39: sglTransport} // 0x40: the data pointer is an SGL
	LE.PutUint32(c[4:], namespace)
	for i, d := range dwords {
		LE.PutUint32(c[40+4*i:], d)
	}
	return c
}

// SetID sets the command's ID.
func (c *Command) SetID(id uint16) { LE.PutUint16(c[2:], id) }

// SetData describes the command's n bytes of data.
func (c *Command) SetData(n int, inCapsule bool) {
	LE.PutUint32(c[32:], uint32(n))
	if inCapsule {
		c[39] = sglInCapsule
	}
}

// Opcodes of the admin queue, of the I/O queues, and of both.
const (
	OpGetLog      = 0x02
	OpIdentify    = 0x06
	OpAbort       = 0x08
	OpSetFeatures = 0x09
	OpGetFeatures = 0x0a
	OpEvent       = 0x0c
	OpKeepAlive   = 0x18

	OpFlush   = 0x00
	OpWrite   = 0x01
	OpRead    = 0x02
	OpZeroes  = 0x08
	OpDataset = 0x09

	OpFabrics = 0x7f
)

// The types of fabrics command.
const (
	PropertySet = 0
	Connect     = 1
	PropertyGet = 4
	AuthSend    = 5
	AuthReceive = 6
)

// The data of Connect, and its result.
//
//	| host ID 16 | controller ID 2 | reserved | subsystem NQN at 256 | host NQN at 512 | reserved |
const (
	ConnectLen    = 1024
	AnyController = 0xffff
	AuthRequired  = 1 << 17 // in the result, beside the controller ID
)

// Properties, and their bits.
const (
	PropCapabilities = 0x00
	PropVersion      = 0x08
	PropConfig       = 0x14
	PropStatus       = 0x1c

	ConfigEnable   = 1
	ConfigShutdown = 3 << 14
	StatusReady    = 1
	StatusFatal    = 2
	StatusShutDown = 2 << 2
)

// What Identify describes.
const (
	IdentifyLen = 4096

	IdentifyNamespace     = 0
	IdentifyController    = 1
	IdentifyActiveList    = 2
	IdentifyDescriptors   = 3
	IdentifySetNamespace  = 5
	IdentifySetController = 6
)

// Log pages.
const (
	LogErrors    = 0x01
	LogHealth    = 0x02
	LogFirmware  = 0x03
	LogChanged   = 0x04
	LogANA       = 0x0c
	LogDiscovery = 0x70

	DiscoveryEntryLen = 1024 // and that of the log's header

	ANAOptimized    = 1
	ANAInaccessible = 3
)

// Features.
const (
	FeatureQueues    = 0x07
	FeatureEvents    = 0x0b
	FeatureKeepAlive = 0x0f
)

// The results of an event request: log page, information, and the type "notice".
const (
	EventNamespace = LogChanged<<16 | 0x00<<8 | 2
	EventANA       = LogANA<<16 | 0x03<<8 | 2
	EventDiscovery = LogDiscovery<<16 | 0xf0<<8 | 2
)

// Dataset Management has the attribute Deallocate in dword 11, and ranges as its data.
//
//	| attributes 4 | blocks 4 | first block 8 |
const (
	Deallocate = 1 << 2
	RangeLen   = 16
)

// Status is a completion's status code, its type, and the bit DoNotRetry.
type Status uint16

// DoNotRetry marks a failure as final.
const DoNotRetry Status = 0x4000

// The statuses in use.
const (
	OK               Status = 0
	InvalidOpcode           = 0x001 | DoNotRetry
	InvalidField            = 0x002 | DoNotRetry
	InvalidNamespace        = 0x00b | DoNotRetry
	SequenceError           = 0x00c | DoNotRetry
	InvalidSGL              = 0x00f | DoNotRetry
	WriteProtected          = 0x020 | DoNotRetry
	TransportError   Status = 0x022
	LBAOutOfRange           = 0x080 | DoNotRetry
	CapacityExceeded        = 0x081 | DoNotRetry
	EventLimit              = 0x105 | DoNotRetry
	InvalidLog              = 0x109 | DoNotRetry
	ConnectFormat           = 0x180 | DoNotRetry
	ConnectBusy      Status = 0x181
	ConnectInvalid          = 0x182 | DoNotRetry
	ConnectRefused          = 0x184 | DoNotRetry
	NeedsAuth               = 0x191 | DoNotRetry
	WriteFault              = 0x280 | DoNotRetry
	ReadError               = 0x281 | DoNotRetry
	PathError        Status = 0x300
	Inaccessible     Status = 0x302
)

// OfPath reports whether the command may succeed on another path.
func (s Status) OfPath() bool { return s&0x700 == 0x300 }

func (s Status) String() string { return fmt.Sprintf("NVMe status %#x", uint16(s)) }

// Text returns a text field without its terminator and padding.
func Text(field []byte) string {
	field, _, _ = bytes.Cut(field, []byte{0})
	return string(bytes.TrimRight(field, " "))
}

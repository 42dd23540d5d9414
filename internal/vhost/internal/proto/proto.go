// Package proto has the numbers of the vhost-user and virtio 1.2 specifications, and the framing of
// vhost-user's messages. Everything is little-endian.
package proto

// Kind is the request that a message makes, or answers.
type Kind uint32

// The hypervisor's messages.
const (
	GetFeatures         Kind = 1
	SetFeatures         Kind = 2
	SetOwner            Kind = 3
	ResetOwner          Kind = 4
	SetMemTable         Kind = 5
	SetLogBase          Kind = 6
	SetVringNum         Kind = 8
	SetVringAddr        Kind = 9
	SetVringBase        Kind = 10
	GetVringBase        Kind = 11
	SetVringKick        Kind = 12
	SetVringCall        Kind = 13
	SetVringErr         Kind = 14
	GetProtocolFeatures Kind = 15
	SetProtocolFeatures Kind = 16
	GetQueueNum         Kind = 17
	SetVringEnable      Kind = 18
	SetBackendReqFD     Kind = 21
	GetConfig           Kind = 24
	SetConfig           Kind = 25
	GetInflightFD       Kind = 31
	SetInflightFD       Kind = 32
	GetMaxMemSlots      Kind = 36
	AddMemReg           Kind = 37
	RemMemReg           Kind = 38
)

// ConfigChange is the server's message on the channel of SetBackendReqFD.
const ConfigChange Kind = 2

// Flags of a message.
const (
	Version       = 1
	FlagReply     = 1 << 2
	FlagNeedReply = 1 << 3
)

// Features of the protocol.
const (
	ProtocolMQ         = 1 << 0
	ProtocolLog        = 1 << 1
	ProtocolReplyAck   = 1 << 3
	ProtocolBackendReq = 1 << 5
	ProtocolConfig     = 1 << 9
	ProtocolInflight   = 1 << 12
	ProtocolMemSlots   = 1 << 15
)

// Features of the device.
const (
	FeatureSegMax      = 1 << 2
	FeatureReadOnly    = 1 << 5
	FeatureFlush       = 1 << 9
	FeatureMQ          = 1 << 12
	FeatureDiscard     = 1 << 13
	FeatureWriteZeroes = 1 << 14
	FeatureLogAll      = 1 << 26
	FeatureIndirect    = 1 << 28
	FeatureEventIndex  = 1 << 29
	FeatureProtocol    = 1 << 30
	FeatureVersion1    = 1 << 32
)

// Flags of a descriptor, and of the available ring.
const (
	DescNext     = 1
	DescWrite    = 2
	DescIndirect = 4

	AvailNoInterrupt = 1
)

// Types of a request.
const (
	TypeRead        = 0
	TypeWrite       = 1
	TypeFlush       = 4
	TypeGetID       = 8
	TypeDiscard     = 11
	TypeWriteZeroes = 13
)

// The status of a request.
const (
	StatusOK          = 0
	StatusIOError     = 1
	StatusUnsupported = 2
)

const (
	SectorBytes  = 512
	DescBytes    = 16
	HeaderBytes  = 16 // of a request
	RangeBytes   = 16 // of a discard or a write of zeroes
	IDBytes      = 20
	LogPageBytes = 4096 // for each bit of the dirty log

	RangeUnmap = 1 // a write of zeroes may free the space
)

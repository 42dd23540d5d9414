package admin

import (
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/monitor"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// The client and the types of its answers are in package manage, which links neither Prometheus nor
// the OpenAPI generator. They keep their names here.
type (
	AccessTable              = manage.AccessTable
	AuditLog                 = manage.AuditLog
	Behind                   = manage.Behind
	CheckEvent               = manage.CheckEvent
	CheckRequest             = manage.CheckRequest
	CreateRequest            = manage.CreateRequest
	ResizeRequest            = manage.ResizeRequest
	SnapshotRequest          = manage.SnapshotRequest
	Client                   = manage.Client
	ClientLevel              = manage.ClientLevel
	Condition                = manage.Condition
	ConnError                = manage.ConnError
	Deleted                  = manage.Deleted
	Disk                     = manage.Disk
	DiskDoubt                = manage.DiskDoubt
	DiskRequest              = manage.DiskRequest
	DiskTrouble              = manage.DiskTrouble
	Done                     = manage.Done
	Encryption               = manage.Encryption
	Epoch                    = manage.Epoch
	Error                    = manage.Error
	FormatRequest            = manage.FormatRequest
	Health                   = manage.Health
	JoinRequest              = manage.JoinRequest
	JoinTarget               = manage.JoinTarget
	JoinToken                = manage.JoinToken
	JoinTokenRequest         = manage.JoinTokenRequest
	Levels                   = manage.Levels
	LoginRequest             = manage.LoginRequest
	Metadata                 = manage.Metadata
	Network                  = manage.Network
	NoRoom                   = manage.NoRoom
	Node                     = manage.Node
	NodeLevel                = manage.NodeLevel
	NodeSecurity             = manage.NodeSecurity
	Pool                     = manage.Pool
	Progress                 = manage.Progress
	ReadStill                = manage.ReadStill
	Recovery                 = manage.Recovery
	RescueCancelled          = manage.RescueCancelled
	RescueRequest            = manage.RescueRequest
	RescueStatus             = manage.RescueStatus
	Rot                      = manage.Rot
	Scrub                    = manage.Scrub
	Security                 = manage.Security
	SecurityRequest          = manage.SecurityRequest
	Self                     = manage.Self
	ServerCertificateRequest = manage.ServerCertificateRequest
	Signed                   = manage.Signed
	Snapshot                 = manage.Snapshot
	Status                   = manage.Status
	Told                     = manage.Told
	Transfer                 = manage.Transfer
	Trash                    = manage.Trash
	TrashItem                = manage.TrashItem
	Usage                    = manage.Usage
	VDI                      = manage.VDI
	Wait                     = manage.Wait
)

// These have moved to package monitor.
type (
	Assessment = monitor.Assessment
	DriveMeter = monitor.DriveMeter
	DriveTimes = monitor.DriveTimes
	Peer       = monitor.Peer
)

// The conditions of a cluster.
const (
	Unformatted  = manage.Unformatted
	Superseded   = manage.Superseded
	Split        = manage.Split
	Forked       = manage.Forked
	Rescuing     = manage.Rescuing
	Joining      = manage.Joining
	ShuttingDown = manage.ShuttingDown
	NoRoomToVote = manage.NoRoomToVote
	NoMajority   = manage.NoMajority
	CutOff       = manage.CutOff
	Electing     = manage.Electing
	DisksLost    = manage.DisksLost
	DataAway     = manage.DataAway
	Returning    = manage.Returning
	TooFewCopies = manage.TooFewCopies
	Slow         = manage.Slow
	DiskMissing  = manage.DiskMissing
	SlowNode     = manage.SlowNode
	Degraded     = manage.Degraded
	DriveSlow    = manage.DriveSlow
	Detour       = manage.Detour
	Moving       = manage.Moving
	Running      = manage.Running
)

// See package manage.
var (
	Conditions         = manage.Conditions
	ErrNoAnswer        = manage.ErrNoAnswer
	ErrUnauthenticated = manage.ErrUnauthenticated
)

// NewClient is [manage.NewClient].
func NewClient(addr string) *Client { return manage.NewClient(addr) }

// NewClientOn is [manage.NewClientOn].
func NewClientOn(n Network, addr string) *Client { return manage.NewClientOn(n, addr) }

// HealthOf is [manage.HealthOf].
func HealthOf(m *state.Map) Health { return manage.HealthOf(m) }

// VDIsOf is [manage.VDIsOf].
func VDIsOf(m *state.Map, usage Usage) []VDI { return manage.VDIsOf(m, usage) }

// EncryptionOf is [manage.EncryptionOf].
func EncryptionOf(v *state.VDI) *Encryption { return manage.EncryptionOf(v) }

// OwnersOf is [manage.OwnersOf].
func OwnersOf(sessions []*state.Session) []string { return manage.OwnersOf(sessions) }

// DescribeTransfer is [manage.DescribeTransfer].
func DescribeTransfer(m *state.Map, t *state.Transfer) Transfer { return manage.DescribeTransfer(m, t) }

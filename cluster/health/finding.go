package health

import (
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Severity is how urgent a finding is.
type Severity string

const (
	Info     Severity = "info"     // nothing has to be done
	Warning  Severity = "warning"  // guests run, and an operator should act
	Critical Severity = "critical" // guests wait or fail, or data is lost
)

// rank orders severities: the most urgent has the highest.
func (s Severity) rank() int {
	switch s {
	case Critical:
		return 2
	case Warning:
		return 1
	}
	return 0
}

// Subject is what a finding or an operation is about. The zero value is the whole cluster.
type Subject struct {
	Kind SubjectKind  `json:"kind,omitempty" enum:"node,drive,zone,mirror,guest,target,tenant,token,certificate,vdi,source,server" description:"absent: the whole cluster"`
	Node state.NodeID `json:"node" description:"the number of a node, or of the node of a drive or a certificate"`
	Name string       `json:"name,omitempty" description:"a drive's directory, a zone, a mirror set, a guest, a backup target, a tenant, a token's id, a kind of certificate, a VDI, an NBD server's hosts, or the source of a restore or an import"`
}

// SubjectKind tells the fields of a Subject that count.
type SubjectKind string

const (
	KindNode   SubjectKind = "node"
	KindDrive  SubjectKind = "drive"
	KindZone   SubjectKind = "zone"
	KindMirror SubjectKind = "mirror"
	KindGuest  SubjectKind = "guest"
	KindTarget SubjectKind = "target"
	KindTenant SubjectKind = "tenant"
	KindVDI    SubjectKind = "vdi"
	KindSource SubjectKind = "source"
	KindServer SubjectKind = "server"

	KindToken       SubjectKind = "token"
	KindCertificate SubjectKind = "certificate"
)

// OfNode returns the subject that is a node.
func OfNode(id state.NodeID) Subject { return Subject{Kind: KindNode, Node: id} }

// OfDrive returns the subject that is a node's drive.
func OfDrive(id state.NodeID, path string) Subject { return Subject{KindDrive, id, path} }

// IsOn reports whether the subject is a node, or one of its drives or certificates.
func (s Subject) IsOn(id state.NodeID) bool {
	return s.Node == id && (s.Kind == KindNode || s.Kind == KindDrive || s.Kind == KindCertificate && s.Name != "authority")
}

// Key identifies a finding for as long as it lasts.
type Key struct {
	Code    Code    `json:"code" description:"stable; the manual's troubleshooting page has an entry for each"`
	Subject Subject `json:"subject,omitzero"`
}

// Finding is one statement about the cluster's health.
type Finding struct {
	Key
	Severity Severity  `json:"severity" enum:"info,warning,critical"`
	Since    time.Time `json:"since"`
	Text     string    `json:"text" description:"a clause for people; its wording may change"`

	About string `json:"about,omitempty" description:"the subject in words, for people"`

	// Extent counts the groups and VDIs that are affected, unless the code has its own measure.
	Extent       int              `json:"extent,omitempty" description:"grows when the finding gets worse; its unit depends on the code"`
	Acknowledged *Acknowledgement `json:"acknowledged,omitempty" description:"absent unless an operator has acknowledged it"`

	Expected bool `json:"expected,omitempty" description:"it is no warning, because it was ordered or is healing in its usual time"`

	// View.Explained fills these in.
	VDIs     []string `json:"vdis,omitempty" description:"the first of the VDIs that are affected"`
	VDICount int      `json:"vdiCount,omitempty" description:"how many VDIs are affected"`
	Remedies []Remedy `json:"remedies,omitempty" description:"alternatives; those without a loss come first"`

	groups   []state.GroupID // whose VDIs are affected
	observed bool            // see View.observe
}

// Remedy is one way to end a finding.
type Remedy struct {
	Steps []Op `json:"steps"`
	// IfLost are nodes and drives that must be permanently lost for this to be the right remedy.
	IfLost []Subject `json:"ifLost,omitempty" description:"use it only if these are permanently lost"`
	Loses  bool      `json:"loses,omitempty" description:"it gives up data"`
	Text   string    `json:"text" description:"the steps in words, with their commands"`
}

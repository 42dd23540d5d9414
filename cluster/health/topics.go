package health

import (
	"cmp"
	"fmt"
	"strings"
)

// Topic sorts the codes for the views. The doctor has one check for each.
type Topic string

const (
	// OnStatus is what is wrong now. The cluster is called healthy only without such a warning.
	OnStatus Topic = "status"

	// The others are precautions and services.
	OnSpace      Topic = "space"
	OnSecurity   Topic = "security"
	OnRedundancy Topic = "redundancy"
	OnVersions   Topic = "versions"
	OnMirrors    Topic = "mirrors"
	OnBackups    Topic = "backups"
	OnExpiries   Topic = "certificates"
	OnClocks     Topic = "clocks"
	OnRestarts   Topic = "restarts"
)

// Topic returns the topic of a code.
func (c Code) Topic() Topic {
	switch c {
	case ClusterOpen, SecurityWeak, ConnectionLimit: // no client must be able to make the cluster unhealthy
		return OnSecurity
	case QuorumAtRisk, LossNotSurvived, MinCopiesLow, CodeLacksNodes, CodeNoSpare, CodeOneParity, ScrubOverdue:
		return OnRedundancy
	case SpaceLow, HistoryShort, QuotaNear:
		return OnSpace
	case CredentialsExpire:
		return OnExpiries
	case ClockWrong:
		return OnClocks
	case NodeCrashing, NodeFlapping:
		return OnRestarts
	case LevelBehind:
		return OnVersions
	case MirrorBehind, MirrorDiverged, MirrorDiffers, NotMirrored:
		return OnMirrors
	case BackupFailed, BackupLate, BackupMissing, NotQuiesced:
		return OnBackups
	}
	return OnStatus
}

// IsTrouble is true for a finding that guests feel, or soon will. The others are precautions.
// An expected one needs no action, but the cluster is not healthy meanwhile.
func (f Finding) IsTrouble() bool {
	return f.Severity == Critical || (f.Severity == Warning || f.Expected) && f.Code.Topic() == OnStatus
}

// Affected names the VDIs of a finding, and counts those that it does not list.
func (f *Finding) Affected() string {
	text := strings.Join(f.VDIs, ", ")
	if more := f.VDICount - len(f.VDIs); more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}

// Label names the subject of a finding for people. It is empty for the whole cluster.
func (f *Finding) Label() string { return cmp.Or(f.About, f.Subject.Label()) }

// Label names a subject without the cluster map, so it stays when a node is renamed. It is empty
// for the whole cluster.
func (s Subject) Label() string {
	switch s.Kind {
	case "":
		return ""
	case KindNode:
		return fmt.Sprint("node ", s.Node)
	case KindDrive:
		return fmt.Sprint("drive ", s.Name, " of node ", s.Node)
	case KindCertificate:
		if s.Name != "authority" {
			return fmt.Sprint("certificate ", s.Name, " of node ", s.Node)
		}
	}
	return string(s.Kind) + " " + s.Name
}

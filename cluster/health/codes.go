package health

// Code is a kind of finding. The values are stable.
type Code string

// What keeps a node from serving. Only that node makes these findings.
const (
	Unformatted  Code = "unformatted"
	Superseded   Code = "superseded"
	Rescuing     Code = "rescuing"
	Joining      Code = "joining"
	LevelTooOld  Code = "level-too-old"
	ShuttingDown Code = "shutting-down"
	NoQuorum     Code = "no-quorum"
	CutOff       Code = "cut-off"
	Electing     Code = "electing"
)

// The state of the data.
const (
	DataLost        Code = "data-lost"
	DataInDoubt     Code = "data-in-doubt"
	DataDisputed    Code = "data-disputed"
	DataAway        Code = "data-away"
	Returning       Code = "returning"
	TooFewCopies    Code = "too-few-copies"
	RequestsWait    Code = "requests-wait"
	DataDamaged     Code = "data-damaged"
	BlocksSetAside  Code = "blocks-set-aside"
	TrashAway       Code = "trash-away"
	CopiesMissing   Code = "copies-missing"
	Moving          Code = "moving"
	LossNotSurvived Code = "loss-not-survived"
	QuorumAtRisk    Code = "quorum-at-risk"
	Forked          Code = "forked"
	Split           Code = "split"
)

// Nodes and drives.
const (
	NodeDown         Code = "node-down"
	NodeUnusable     Code = "node-unusable"
	NodeCloned       Code = "node-cloned"
	NodeUnknown      Code = "node-unknown"
	NodeSlow         Code = "node-slow"
	NodeCrashing     Code = "node-crashing"
	NodeFlapping     Code = "node-flapping"
	PacketLoss       Code = "packet-loss"
	Overloaded       Code = "overloaded"
	ClockWrong       Code = "clock-wrong"
	ConnectionLimit  Code = "connection-limit"
	Detour           Code = "detour"
	PathDown         Code = "path-down"
	Maintenance      Code = "maintenance"
	DrainBlocked     Code = "drain-blocked"
	Drained          Code = "drained"
	DriveMissing     Code = "drive-missing"
	DriveFailed      Code = "drive-failed"
	ScrubOverdue     Code = "scrub-overdue"
	DriveReturned    Code = "drive-returned"
	DriveSlow        Code = "drive-slow"
	LogFull          Code = "log-full"
	MetadataDamaged  Code = "metadata-damaged"
	MetadataRepaired Code = "metadata-repaired"
)

// Space.
const (
	DriveFull     Code = "drive-full"
	DriveNearFull Code = "drive-near-full"
	NoSpaceToCopy Code = "no-space-to-copy"
	SpaceLow      Code = "space-low"
	HistoryShort  Code = "history-short"
	QuotaNear     Code = "quota-near"
)

// Settings and services.
const (
	MinCopiesLow   Code = "min-copies-low"
	CodeLacksNodes Code = "code-lacks-nodes"
	CodeNoSpare    Code = "code-no-spare"
	CodeOneParity  Code = "code-one-parity"
	ClusterOpen    Code = "cluster-open"
	SecurityWeak   Code = "security-weak"
	MirrorBehind   Code = "mirror-behind"
	MirrorDiverged Code = "mirror-diverged"
	MirrorDiffers  Code = "mirror-differs"
	NotMirrored    Code = "not-mirrored"
	BackupFailed   Code = "backup-failed"
	BackupLate     Code = "backup-late"
	Filling        Code = "filling"
	FillStalled    Code = "fill-stalled"
	GuestFrozen    Code = "guest-frozen"
	NotQuiesced    Code = "not-quiesced"
	NVMeUnserved   Code = "nvme-unserved"
	NVMePathLost   Code = "nvme-path-lost"
	NVMePortal     Code = "nvme-portal"
	NVMeHostLost   Code = "nvme-host-lost"
	NVMeTwin       Code = "nvme-twin"
	NVMeOldSecrets Code = "nvme-old-secrets"
)

// Precautions.
const (
	CredentialsExpire Code = "credentials-expire"
	BackupMissing     Code = "backup-missing"
	LevelBehind       Code = "level-behind"
)

// Kind describes a code.
type Kind struct {
	Code     Code
	Severity Severity
	// Title says what it means for guests. It has no numbers, so it stays while the finding lasts.
	Title string
}

// Kinds has every code. Findings of one severity are listed in this order.
var Kinds = []Kind{
	{Unformatted, Info, "There is no cluster yet."},
	{Superseded, Critical, "This node is not serving: the cluster was rescued without it."},
	{Rescuing, Critical, "Guests are paused: the cluster is being rescued."},
	{Forked, Critical, "A node is not serving: it has data that the other nodes lack."},
	{LevelTooOld, Critical, "This node is not serving: the cluster's level is too old for its program."},
	{Joining, Warning, "This node is waiting for its cluster."},
	{ShuttingDown, Warning, "The cluster is shutting down."},
	{NoQuorum, Critical, "Guests are paused: the cluster has no quorum."},
	{CutOff, Critical, "This node is cut off from its cluster."},
	{Electing, Warning, "The nodes are electing a leader."},
	{Split, Critical, "A rescue has split the cluster, and both sides run."},

	{DataLost, Critical, "Some guests are paused: the drives with their only copies are missing."},
	{DataInDoubt, Critical, "Some guests are paused: their only copies in service may lack flushed writes."},
	{DataDisputed, Critical, "Some guests are paused: a copy has flushed writes that the current ones lack."},
	{DataAway, Critical, "Some guests are paused: their data is on a node or a drive that is down."},
	{Returning, Warning, "Some guests are paused while nodes return."},
	{TooFewCopies, Critical, "Some writes are paused: too few copies are left."},
	{DriveFull, Critical, "A drive is full, so writes fail."},
	{RequestsWait, Critical, "Some requests are stuck."},
	{DataDamaged, Critical, "Some blocks are damaged, and no copy can repair them."},
	{GuestFrozen, Critical, "A guest may have been left frozen after a snapshot."},

	{BlocksSetAside, Warning, "Older versions of unreadable blocks wait for a decision."},
	{FillStalled, Warning, "A restore or an import of a VDI that can be used already has stopped."},
	{LogFull, Warning, "A node's first directory is full."},
	{MetadataDamaged, Warning, "A node's metadata is damaged."},
	{DriveMissing, Warning, "A drive is missing."},
	{DriveFailed, Warning, "A drive has failed."},
	{NodeCloned, Warning, "Several nodes have the same identity."},
	{NodeUnusable, Warning, "A node runs, but cannot be used."},
	{NodeDown, Warning, "A node is down."},
	{NodeUnknown, Warning, "A node does not respond."},
	{NodeSlow, Warning, "Guests run, but a node cannot keep up."},
	{CopiesMissing, Warning, "Guests run, but some copies are missing."},
	{TrashAway, Warning, "Some deleted VDIs cannot be brought back now."},
	{DriveNearFull, Warning, "A drive is nearly full."},
	{NoSpaceToCopy, Warning, "Some copies wait for space."},
	{DriveSlow, Warning, "Guests run, but a drive is slow or failing."},
	{Detour, Warning, "Guests run, but some nodes cannot reach each other."},
	{PathDown, Warning, "Guests run, but a network path between nodes is down."},
	{PacketLoss, Warning, "Guests run, but a link between nodes loses packets."},
	{NVMeUnserved, Warning, "An NVMe host waits: it cannot reach the node that serves its VDI."},
	{NVMePortal, Warning, "An NVMe export lacks a working portal."},
	{NVMePathLost, Warning, "Guests run, but an NVMe host has lost a path."},
	{NVMeHostLost, Warning, "An NVMe host has lost all its paths."},
	{NVMeTwin, Warning, "Two machines use the same NVMe host name."},
	{NVMeOldSecrets, Warning, "An NVMe host has yet to use its new secrets."},
	{JobStalled, Warning, "Guests run, but background work cannot proceed."},
	{StalledUnexplained, Warning, "Guests run, but background work has stopped for no known reason."},
	{DrainBlocked, Warning, "A drained node cannot be removed."},
	{MirrorDiverged, Critical, "Both sites of a mirror have writes of their own."},
	{MirrorDiffers, Critical, "The two sites of a mirror have different data."},
	{MirrorBehind, Warning, "A mirror needs attention."},
	{NotMirrored, Warning, "A VDI has replaced a mirrored one, and is not mirrored."},
	{BackupFailed, Warning, "A backup run has failed."},
	{BackupLate, Warning, "Some VDIs have no recent backup."},
	{BackupMissing, Warning, "Some VDIs have never been backed up."},
	{Filling, Warning, "Some VDIs still depend on the source of their restore or import."},
	{HistoryShort, Warning, "Some VDIs lack minutely snapshots."},
	{NotQuiesced, Warning, "A guest was not frozen for its snapshot."},
	{NodeCrashing, Warning, "A node keeps crashing."},
	{NodeFlapping, Warning, "A node keeps losing contact with the cluster."},
	{ClockWrong, Warning, "A node's clock is wrong."},
	{CredentialsExpire, Warning, "A token or a certificate is at its end."},
	{MetadataRepaired, Warning, "A node's metadata was damaged, and is repaired."},
	{ScrubOverdue, Warning, "A drive's data has not been verified for weeks."},
	{SpaceLow, Warning, "Space needs attention."},
	{ConnectionLimit, Warning, "A client has reached the limit on connections."},
	{QuotaNear, Warning, "A tenant is near or above its quota."},
	{QuorumAtRisk, Warning, "One more failure of a voter would pause all guests."},
	{LossNotSurvived, Warning, "One failure could stop guests."},
	{CodeLacksNodes, Warning, "New data is not encoded: its code has too few nodes."},
	{CodeNoSpare, Warning, "An erasure code has no spare node."},
	{MinCopiesLow, Warning, "Writes need only one copy."},
	{ClusterOpen, Warning, "The cluster is open."},
	{SecurityWeak, Warning, "Security needs attention."},

	{Moving, Info, "Data is moving between nodes."},
	{Overloaded, Info, "A node is busy, so requests may take longer."},
	{DriveReturned, Info, "A drive had failed, and is in use again."},
	{Maintenance, Info, "Maintenance is under way."},
	{Drained, Info, "A drained node can be removed."},
	{CodeOneParity, Info, "An erasure code has only one parity shard."},
	{LevelBehind, Info, "The cluster's level can be raised."},
}

// order is each code's place in Kinds.
var order = func() map[Code]int {
	places := map[Code]int{}
	for i, k := range Kinds {
		places[k.Code] = i
	}
	return places
}()

// Kind describes the code. A code of a later release has no title.
func (c Code) Kind() Kind {
	if i, ok := order[c]; ok {
		return Kinds[i]
	}
	return Kind{Code: c, Severity: Warning}
}

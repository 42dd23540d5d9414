package main

import (
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
)

// advice says what a user of the command line can do about an error or a warning.
var advice = map[manage.Reason]string{
	manage.NeedsUpgrade: "`sheep cluster upgrade` raises it",

	// VDIs
	manage.SnapshotAborted: "check `sheep status`, then try again",
	manage.PlainCopies:     "`sheep vdi alter-copy` with --compress or -c K:M changes that",
	manage.CannotEncode:    "check `sheep status`, then try again",
	manage.NameReused:      "choose another with --as",
	manage.NotInTrash:      "`sheep vdi list --trash` lists the items",
	manage.AlsoInTrash:     "delete the existing one without --purge, which can be undone, or destroy that item permanently with --id",
	manage.SnapshotsRemain: "Run the command with --with-snapshots to delete the snapshots too.",
	manage.SharesData:      "omit --alone to change them all, or copy a snapshot with `sheep vdi clone NAME -s SNAPSHOT NEW --copy` and change the copy",
	manage.CopiesStalled:   "`sheep status --all` shows nodes that are down and drives that are full.",

	// NVMe exports
	manage.OtherHost: "revoke that host, or use --also for a live migration or a clustered file system",

	// Mirrors
	manage.UnknownMirror: "`sheep mirror status` lists the sets",
	manage.NotHandedOver: "to lose nothing, demote the other site and use --wait TIME; if that site is lost, use --force, which goes without its writes since the last round",
	manage.UnknownMoment: "`sheep mirror history SET` lists the moments",
	manage.MirrorNeedsIt: "the mirror deletes it after a later round, or use -f to delete it anyway",

	// The cluster and its nodes
	manage.UnknownNode:          "`sheep node list` shows the nodes",
	manage.ShardsNeeded:         health.ForNeededShards,
	manage.CannotSpare:          "use --wait TIME to wait for the turn, or -f to accept the pause",
	manage.TooFewNodes:          "wait for more nodes, or use -f if they will join later",
	manage.JoinFails:            "correct --join, or use -f to create a new cluster here",
	manage.NotSecure:            "see `sheep cluster secure`",
	manage.OutdatesCertificates: "To renew their certificates first, run `sheep cluster rotate-ca --prepare`.",
	manage.KnowsAuthority:       "`sheep cluster rotate-ca` replaces it.",
	manage.NotEnforced:          "See `sheep cluster secure`.",
	manage.ForeignCertificate:   "`sheep access certificate` creates a new one",
	manage.UnsafeMinCopies:      "`sheep cluster set min-copies default` restores the safe value.",
	manage.ExpiresTrash:         "`sheep vdi list --trash` shows them.",
	manage.EndsLocalClients:     "See `sheep vdi lock list`.",
}

// advised returns the sentences of a notice, followed by the advice for its reason.
func advised(n manage.Notice) string {
	return strings.TrimSpace(n.Text + " " + advice[n.Reason])
}

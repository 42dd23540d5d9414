package admin

import (
	"errors"
	"net/http"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/internal/connlimit"
)

// advice says what an HTTP caller can do about an error.
var advice = map[manage.Reason]string{
	manage.NeedsUpgrade: "POST /v1/upgrade raises the level",

	// VDIs
	manage.WouldShrink:     "POST /v1/vdis/{name}/shrink makes a VDI smaller",
	manage.NeedsKey:        "nodes accept no keys: use `sheep vdi` or the Go package vdi/image",
	manage.SnapshotAborted: "check /v1/status, then try again",
	manage.PlainCopies:     "POST /v1/vdis/{name}/copies with code or compress changes that",
	manage.SharesData:      "omit the field alone to change them all, or copy a snapshot with POST /v1/vdis and fullCopy, and change the copy",
	manage.CannotEncode:    "check /v1/status, then try again",
	manage.NameReused:      "choose another with the field as",
	manage.NotInTrash:      "GET /v1/trash lists the items",
	manage.AlsoInTrash:     "delete the living one without purge, which can be undone; DELETE /v1/trash/{id} destroys an item permanently",

	// NVMe exports
	manage.OtherHost: "revoke that host, or set the field also for a live migration or a clustered file system",

	// Mirrors
	manage.UnknownMirror: "GET /v1/mirrors lists the sets",
	manage.NotHandedOver: "to lose nothing, demote the other site and set the field wait; if that site is lost, set the field force, which goes without its writes since the last round",
	manage.UnknownMoment: "GET /v1/mirrors/{set}/history lists the moments",
	manage.MirrorNeedsIt: "the mirror deletes it after a later round, or repeat the request with ?resend=1 to delete it anyway",

	// The cluster and its nodes
	manage.UnknownNode:        "GET /v1/nodes lists the nodes",
	manage.ShardsNeeded:       "keep it running until /v1/status shows no missing shards; if it is lost, GET /v1/recovery/force lists the data that is lost with it",
	manage.TooFewNodes:        "wait for more nodes, or set the field few if they will join later",
	manage.JoinFails:          "correct the daemon's --join, or set the field few to create a new cluster here",
	manage.NotSecure:          "POST /v1/security secures it",
	manage.ForeignCertificate: "POST /v1/login returns a new one",
}

// encodeError returns err as it is sent, and its HTTP status.
func encodeError(err error) (*manage.Error, int) {
	if _, ok := errors.AsType[*connlimit.Refusal](err); ok {
		return &manage.Error{Code: "limit", Text: err.Error()}, http.StatusTooManyRequests
	}
	e, status := manage.Encode(err)
	if e.Advice = advice[e.Reason]; errors.Is(err, manage.ErrUnconfirmed) {
		e.Advice = "nothing was changed; repeat the request with ?force=1 to continue"
	}
	return e, status
}

// refuse makes an error of a standard kind, without the kind's own text.
func refuse(kind error, format string, args ...any) error {
	return manage.Refuse(kind, "", format, args...)
}

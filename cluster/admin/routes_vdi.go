package admin

import (
	"context"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/admin/traffic"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
)

// vdiRoutes are the operations on VDIs, their snapshots and the trash.
func (s *Server) vdiRoutes() []route {
	const client, operator = access.Client, access.Operator
	type m = *manage.Manager
	return []route{
		operation(s, "GET /v1/vdis", "listVDIs", client, "List all VDIs with their snapshots", m.ListVDIs, lenient),
		operation(s, "POST /v1/vdis", "createVDI", operator, "Create a VDI, a clone, or a full copy of a snapshot", m.CreateVDI, lenient, long, forTenants),
		operation(s, "GET /v1/vdis/{name}", "getVDI", client, "Show one VDI", m.GetVDI, lenient),
		operation(s, "DELETE /v1/vdis/{name}", "deleteVDI", operator, "Delete a VDI that has no writer", m.DeleteVDI, lenient, asksForTrash, forTenants),
		operation(s, "POST /v1/vdis/{name}/rename", "renameVDI", operator, "Rename a VDI and its snapshots", m.RenameVDI, forTenants),
		operation(s, "POST /v1/vdis/{name}/resize", "resizeVDI", operator, "Make a VDI larger", m.ResizeVDI, lenient, forTenants),
		operation(s, "POST /v1/vdis/{name}/shrink", "shrinkVDI", operator, "Cut off the end of a VDI that is not in use", m.ShrinkVDI, asks, long),
		operation(s, "POST /v1/vdis/{name}/settings", "configureVDI", operator, "Change settings of a VDI", m.ConfigureVDI, asks, forTenants),
		operation(s, "PUT /v1/vdis/{name}/shared", "shareVDI", operator, "Let several clients write a VDI at once", m.ShareVDI, forTenants),
		operation(s, "DELETE /v1/vdis/{name}/shared", "unshareVDI", operator, "Limit a VDI to one writer at a time", m.UnshareVDI, forTenants),
		operation(s, "POST /v1/vdis/{name}/key", "changeKey", operator, "Replace the wrapped data key of an encrypted VDI", m.ChangeKey, long, forTenants),
		operation(s, "POST /v1/vdis/{name}/copies", "changeCopies", operator, "Begin to change the number of copies, the code or the class", m.ChangeCopies, asks),
		operation(s, "GET /v1/vdis/{name}/copies", "awaitCopies", client, "Wait until the number of copies has changed", m.AwaitCopies, long),

		operation(s, "GET /v1/vdis/{name}/attributes/{key}", "getAttribute", client, "Show a custom attribute", m.GetAttribute),
		operation(s, "PUT /v1/vdis/{name}/attributes/{key}", "setAttribute", client, "Set a custom attribute", m.SetAttribute),
		operation(s, "DELETE /v1/vdis/{name}/attributes/{key}", "deleteAttribute", client, "Delete a custom attribute", m.DeleteAttribute),

		operation(s, "GET /v1/fills", "listFills", client, "List the restores and imports whose VDIs can be used, but are incomplete", m.ListFills),
		operation(s, "POST /v1/vdis/{name}/give-up-fill", "giveUpFill", operator, "Give up the data that a VDI still lacks", m.GiveUpFill, asks),

		operation(s, "GET /v1/locks", "listLocks", client, "List the clients that have a VDI or a snapshot open", m.ListLocks),
		operation(s, "DELETE /v1/vdis/{name}/lock", "unlockVDI", client, "End the sessions of a VDI's writers", m.UnlockVDI, asks),
		operation(s, "POST /v1/vdis/{name}/handover", "handOver", client, "Let a second client take a VDI over", m.HandOver),
		operation(s, "DELETE /v1/vdis/{name}/handover", "cancelHandover", client, "Cancel a handover", m.CancelHandover),

		operation(s, "POST /v1/vdis/{name}/snapshots", "takeSnapshot", client, "Take a snapshot", m.TakeSnapshot, lenient),
		operation(s, "POST /v1/snapshots", "takeGroupSnapshot", client, "Take snapshots of several VDIs at the same moment", m.TakeGroupSnapshot),
		operation(s, "DELETE /v1/vdis/{name}/snapshots/{snapshot}", "deleteSnapshot", operator, "Delete a snapshot, by its tag or number", m.DeleteVDI, lenient, asksForTrash, forTenants),
		operation(s, "POST /v1/vdis/{name}/snapshots/{snapshot}/settings", "configureSnapshot", operator, "Protect a snapshot, or end that", m.ConfigureVDI, forTenants),
		operation(s, "POST /v1/vdis/{name}/snapshots/{snapshot}/rollback", "rollBack", operator, "Roll a VDI back to a snapshot", m.RollBack, lenient, forTenants),
		operation(s, "POST /v1/vdis/{name}/undo-rollback", "undoRollback", operator, "Undo the last rollback", m.UndoRollback, forTenants),
		operation(s, "POST /v1/rollback", "rollBackGroup", operator, "Roll several VDIs back, all or none, to a time or a snapshot", m.RollBackGroup, forTenants),
		operation(s, "GET /v1/vdis/{name}/history", "getHistory", client, "List all snapshots of a VDI, with how much changed", m.GetHistory),
		operation(s, "GET /v1/vdis/{name}/history/{time}", "getSnapshotAt", client, "Find the snapshot that shows a VDI at a time (RFC 3339)", m.SnapshotAt),

		{pattern: "GET /v1/trash", id: "listTrash", need: access.Reader, tenants: true, strict: true, answer: s.getTrash, out: []manage.TrashItem{},
			summary: "List the trash, oldest first", query: []param{{"vdi", "only the items of this name"}}},
		operation(s, "DELETE /v1/trash/{id}", "purgeTrash", operator, "Destroy an item of the trash", m.PurgeTrash, forTenants),
		operation(s, "POST /v1/vdis/{name}/undelete", "undelete", operator, "Bring a VDI or a snapshot back from the trash", m.Undelete, asks, long, forTenants),

		{pattern: "GET /v1/traffic", id: "getTraffic", need: access.Reader, answer: s.getTraffic, out: map[string]traffic.Load{},
			summary: "Show the throughput and latency of each busy VDI",
			query:   []param{{"self", "1: only this node's part"}}},
		operation(s, "GET /v1/top", "getTop", access.Reader, "List the busiest VDIs, and where their time goes",
			func(_ m, ctx context.Context, r manage.TopRequest) ([]manage.BusyVDI, error) {
				return s.monitor.Top(ctx, visible(ctx, s.node.Map()), r)
			}, forTenants),
		{pattern: "POST /v1/traffic", id: "reportTraffic", need: client, harmless: true, answer: s.postTraffic, in: traffic.Report{}, out: manage.Done{},
			summary: "For sheep-nbd: add its requests to this node's metrics"},
	}
}

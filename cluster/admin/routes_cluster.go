package admin

import (
	"io/fs"
	"net/http"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
)

// maintenanceRoutes change the cluster's settings and nodes, and watch the work that follows.
func (s *Server) maintenanceRoutes() []route {
	type m = manage.Manager
	return []route{
		operation(s, "PUT /v1/settings/{key}", "configure", access.Operator, "Change a setting of the cluster", (*m).Configure, asks),
		operation(s, "PUT /v1/default-copies", "setDefaultCopies", access.Operator, "Set the number of copies, the code or the class of new VDIs", (*m).SetDefaultCopies, asks),
		operation(s, "PUT /v1/drives/{drive}/class", "setDriveClass", access.Operator, "Change the class of a drive, by its id", (*m).SetDriveClass),
		operation(s, "POST /v1/verify", "verify", access.Operator, "Compare replicas, repair bad blocks, and return the verdict", (*m).Verify, long),
		operation(s, "POST /v1/nodes/{id}/drain", "drainNode", access.Operator, "Start moving a node's data to other nodes", (*m).DrainNode),
		operation(s, "GET /v1/nodes/{id}/drain", "awaitDrain", access.Reader, "Wait until a draining node can be removed", (*m).AwaitDrain, long),
		operation(s, "DELETE /v1/nodes/{id}/drain", "cancelDrain", access.Operator, "Cancel a drain", (*m).CancelDrain),
		operation(s, "GET /v1/nodes/{id}/ok-to-stop", "okToStop", access.Reader, "Check whether nodes, separated by commas, can stop without making guests wait", (*m).OKToStop),
		operation(s, "PUT /v1/nodes/{id}/maintenance", "startMaintenance", access.Operator, "Put a node into maintenance, if the cluster can spare it", (*m).StartMaintenance, long),
		operation(s, "DELETE /v1/nodes/{id}/maintenance", "endMaintenance", access.Operator, "End a node's maintenance", (*m).EndMaintenance),
		operation(s, "PUT /v1/findings/{code}/acknowledgement", "acknowledge", access.Operator, "Keep findings from sending mails and firing alerts for a time", (*m).Acknowledge),
		operation(s, "DELETE /v1/findings/{code}/acknowledgement", "endAcknowledgement", access.Operator, "End the acknowledgement of findings", (*m).EndAcknowledgement),
		operation(s, "GET /v1/status/wait", "awaitStatus", access.Reader, "Wait until the cluster is healthy", (*m).AwaitStatus, long),
		operation(s, "DELETE /v1/nodes/{id}", "removeNode", access.Administrator, "Remove a node permanently", (*m).RemoveNode, asks),
		operation(s, "GET /v1/disk/remove", "awaitDriveRemoval", access.Reader, "Wait until a drive of this node is removed", (*m).AwaitDriveRemoval, long),
		operation(s, "GET /v1/recovery/wait", "awaitRecovery", access.Reader, "Wait until recovery and rebalancing are complete", (*m).AwaitRecovery, long),
		operation(s, "GET /v1/recovery/force", "previewForce", access.Operator, "Show what a forced recovery would lose", (*m).PreviewForce),
		operation(s, "POST /v1/recovery/force", "forceRecovery", access.Administrator, "Continue without lost nodes and drives; may lose data", (*m).ForceRecovery, asks),
	}
}

// userRoutes change the users of a secure cluster.
func (s *Server) userRoutes() []route {
	type m = manage.Manager
	return []route{
		secret(operation(s, "POST /v1/users", "createUser", access.Administrator, "Create a user, and return its first token", (*m).CreateUser)),
		operation(s, "DELETE /v1/users/{user}", "deleteUser", access.Administrator, "Delete a user, and end its connections", (*m).DeleteUser, asks),
		operation(s, "PUT /v1/users/{user}/role", "setRole", access.Administrator, "Change the role of a user", (*m).SetRole),
		operation(s, "POST /v1/users/{user}/grant", "grant", access.Operator, "Let a user read or write VDIs", (*m).Grant),
		operation(s, "POST /v1/users/{user}/revoke", "revoke", access.Operator, "Remove grants of a user", (*m).Revoke),
		secret(operation(s, "POST /v1/users/{user}/tokens", "createToken", access.Administrator, "Create another token for a user", (*m).CreateToken)),
		operation(s, "DELETE /v1/users/{user}/tokens/{token}", "deleteToken", access.Administrator, "Revoke a token, by its id", (*m).DeleteToken),
		operation(s, "POST /v1/client-certificates", "importCertificate", access.Administrator, "Accept a client certificate as a token of the user that it names", (*m).ImportCertificate),
		operation(s, "PUT /v1/public-metrics", "setPublicMetrics", access.Administrator, "Open the metrics to everybody, or restrict them", (*m).SetPublicMetrics),
	}
}

// secret refuses a route on connections without TLS, which a cluster accepts while it is being
// secured: the answer holds a token.
func secret(rt route) route {
	answer := rt.answer
	rt.answer = func(w http.ResponseWriter, r *http.Request) (any, error) {
		if v := visitOf(r.Context()); v != nil && v.caller.Kind == trust.Plain {
			return nil, refuse(fs.ErrPermission, "the answer holds a token, so this request needs https")
		}
		return answer(w, r)
	}
	return rt
}

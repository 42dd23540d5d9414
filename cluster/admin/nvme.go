package admin

import (
	"context"
	"io/fs"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// nvmeRoutes are the operations on NVMe exports and their hosts.
func (s *Server) nvmeRoutes() []route {
	const operator = access.Operator
	type m = *manage.Manager
	getSecret := secret(operation(s, "GET /v1/nvme/hosts/{host}/secret", "getHostSecret", operator, "Show the secrets with which a host authenticates", s.hostSecrets(false), forTenants))
	getSecret.audited = true
	return []route{
		operation(s, "GET /v1/nvme/exports", "listExports", access.Client, "List the NVMe exports with their hosts, portals and paths", m.ListExports),
		operation(s, "POST /v1/vdis/{name}/nvme/hosts", "grantHost", operator, "Let a host use a VDI, or read a snapshot, over NVMe/TCP", m.GrantHost, asks, forTenants),
		operation(s, "DELETE /v1/vdis/{name}/nvme/hosts/{host}", "revokeHost", operator, "End a host's grant, and wait until its requests are over", m.RevokeHost, asks, forTenants),
		operation(s, "POST /v1/vdis/{name}/nvme/move", "moveExport", operator, "Have another portal serve a VDI's I/O", m.MoveExport),
		getSecret,
		secret(operation(s, "POST /v1/nvme/hosts/{host}/secret", "renewHostSecret", operator, "Replace the secrets of a host, and return the new ones", s.hostSecrets(true), forTenants)),
		operation(s, "POST /v1/nvme/secrets", "renewHostSecrets", access.Administrator, "Replace the secrets of all hosts", m.RenewHostSecrets, asks),
		operation(s, "DELETE /v1/nvme/hosts/{host}/old-secrets", "endOldSecretsOf", operator, "Refuse the replaced secrets of a host", m.EndOldSecretsOf, asks, forTenants),
		operation(s, "DELETE /v1/nvme/old-secrets", "endOldSecrets", access.Administrator, "Refuse the replaced secrets of all hosts", m.EndOldSecrets, asks),
	}
}

// hostSecrets is the operation that shows a host's secrets, and first replaces them if renew is
// set. Only a node can do that, because the map does not have them.
func (s *Server) hostSecrets(renew bool) func(*manage.Manager, context.Context, manage.HostRequest) (manage.HostSecrets, error) {
	return func(m *manage.Manager, ctx context.Context, r manage.HostRequest) (none manage.HostSecrets, _ error) {
		if err := state.CheckHostNQN(r.Host); err != nil {
			return none, manage.Malformed("%v", err)
		}
		now, err := s.newest(ctx)
		if err == nil {
			err = s.mayKnowSecrets(ctx, now, r.Host)
		}
		if err != nil {
			return none, err
		}
		if now.Trust == nil || s.can.HostSecrets == nil {
			return none, manage.Refuse(fs.ErrInvalid, manage.NotSecure, "this cluster is not secure, so hosts do not authenticate")
		}
		cmd := state.Command{RenewHostSecret: &state.RenewHostSecret{Host: r.Host}}
		if renew {
			result, err := m.Do(ctx, cmd)
			if err == nil {
				_, err = m.Await(ctx, "", result.Index, func(*state.Map) (bool, error) { return true, nil })
			}
			if err != nil {
				return none, err
			}
			now = s.node.Map()
			if err := s.mayKnowSecrets(ctx, now, r.Host); err != nil { // it may have lost the host since
				return none, err
			}
		}
		return s.can.HostSecrets(now, r.Host)
	}
}

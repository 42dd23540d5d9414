package manage

import (
	"context"
	"net/http"
	"net/url"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

const mistypedHost = "Warning: host %s has no grant. If its name is mistyped, the old secrets of the right host still work."

// HostSecrets are what a host needs for mutual DH-HMAC-CHAP, in the form that nvme-cli takes.
type HostSecrets struct {
	Host             string `json:"host"`
	HostSecret       string `json:"hostSecret" description:"for --dhchap-secret"`
	ControllerSecret string `json:"controllerSecret" description:"for --dhchap-ctrl-secret"`
}

// HostRequest names an NVMe host.
type HostRequest struct {
	Host string `path:"host" json:"-"`
}

// HostSecrets returns the secrets of a host of a secure cluster. The node derives them.
func (c *Client) HostSecrets(ctx context.Context, r HostRequest) (HostSecrets, error) {
	return c.hostSecrets(ctx, http.MethodGet, r)
}

// RenewHostSecret replaces the secrets of a host, and returns the new ones. The host's connections
// stay. Its old secrets work until it has used the new ones, or EndOldSecretsOf ends them.
func (c *Client) RenewHostSecret(ctx context.Context, r HostRequest) (HostSecrets, error) {
	secrets, err := c.hostSecrets(ctx, http.MethodPost, r)
	if err != nil {
		return secrets, err
	}
	now, unknown := c.Map(ctx)
	if unknown != nil { // the secrets are replaced, and must reach the caller
		return secrets, nil
	}
	if !slices.ContainsFunc(now.Exports, func(x *state.Export) bool { return x.Host(r.Host) != nil }) {
		c.warn("", mistypedHost, r.Host)
	}
	return secrets, nil
}

func (c *Client) hostSecrets(ctx context.Context, method string, r HostRequest) (HostSecrets, error) {
	if err := state.CheckHostNQN(r.Host); err != nil {
		return HostSecrets{}, malformed(err)
	}
	return fetch[HostSecrets](ctx, c, method, "/v1/nvme/hosts/"+url.PathEscape(r.Host)+"/secret", nil)
}

// RenewHostSecrets replaces the secrets of all hosts, and the key that they derive from, after
// confirmation. That is advisable after a node was removed, since it knows the key.
func (m *Manager) RenewHostSecrets(ctx context.Context, _ struct{}) (Done, error) {
	now, err := m.Cluster.Family(ctx, "")
	if err != nil {
		return Done{}, err
	}
	cmd := state.Command{RenewHostSecret: &state.RenewHostSecret{}}
	if err := supported(now, &cmd); err != nil {
		return Done{}, err
	}
	if now.Trust != nil { // otherwise the cluster refuses
		if err := m.confirm("", "Every NVMe host that authenticates will need new secrets."); err != nil {
			return Done{}, err
		}
	}
	_, _, err = m.change(ctx, now, "", cmd)
	return Done{OK: err == nil}, err
}

// EndOldSecretsOf refuses the replaced secrets of a host from now on. Its connections stay.
func (m *Manager) EndOldSecretsOf(ctx context.Context, r HostRequest) (Done, error) {
	if err := state.CheckHostNQN(r.Host); err != nil {
		return Done{}, malformed(err)
	}
	return m.endOldSecrets(ctx, r.Host)
}

// EndOldSecrets is EndOldSecretsOf for all hosts.
func (m *Manager) EndOldSecrets(ctx context.Context, _ struct{}) (Done, error) {
	return m.endOldSecrets(ctx, "")
}

// endOldSecrets asks first if that would keep a host from reconnecting.
func (m *Manager) endOldSecrets(ctx context.Context, host string) (Done, error) {
	now, err := m.Cluster.Map(ctx)
	if err != nil {
		return Done{}, err
	}
	granted, user := false, ""
	for _, x := range now.Exports {
		for _, h := range x.Hosts {
			if host != "" && h.NQN != host {
				continue
			}
			if granted = true; h.OldSecretsWork() && h.UsesOldSecrets() {
				user = h.NQN
			}
		}
	}
	if user != "" {
		if err := m.confirm("", "Host %s still uses old secrets. Until it has the new ones, it loses each path that has to reconnect.", user); err != nil {
			return Done{}, err
		}
	}
	if _, _, err = m.change(ctx, now, "", state.Command{EndOldSecrets: &state.EndOldSecrets{Host: host}}); err != nil {
		return Done{}, err
	}
	if host != "" && !granted {
		m.warn("", mistypedHost, host)
	}
	return Done{OK: true}, nil
}

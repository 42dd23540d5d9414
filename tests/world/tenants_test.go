package world

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/nvme"
	"github.com/sheepdog-go/sheepdog/internal/nvme/initiator"
)

// tenant is a tenant with one user. It is also that user's network, which keeps all that arrives.
type tenant struct {
	w          *World
	name, user string
	dialer     wire.Network

	mu       sync.Mutex
	received []*bytes.Buffer // by connection, decrypted
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func (w *World) addTenant(name string, quota state.Quota) *tenant {
	must(w.Machine(0).Admin().CreateTenant(w.Ctx, manage.CreateTenantRequest{Name: name, Quota: quota}))
	return &tenant{w: w, name: name, user: name + "-user", dialer: w.addUser(manage.CreateUserRequest{User: name + "-user", Tenant: name})}
}

// addUser returns the network of a new user.
func (w *World) addUser(r manage.CreateUserRequest) wire.Network {
	root := w.Machine(0).Admin()
	token := must(access.ParseToken(must(root.CreateUser(w.Ctx, r)).Token))
	cfg := *w.user.Load()
	cfg.Net = w.network(r.User)
	cfg.Certificate = &tls.Certificate{Certificate: [][]byte{must(root.Login(w.Ctx, token)).Certificate}, PrivateKey: token.Key}
	return trust.NewDialer(cfg)
}

func (u *tenant) Listen(addr string) (net.Listener, error) { return u.dialer.Listen(addr) }

func (u *tenant) Dial(addr string, timeout time.Duration) (net.Conn, error) {
	conn, err := u.dialer.Dial(addr, timeout)
	if err != nil {
		return nil, err
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	tap := &tappedConn{Conn: conn, u: u}
	u.received = append(u.received, &tap.received)
	return tap, nil
}

type tappedConn struct {
	net.Conn
	u        *tenant
	received bytes.Buffer
}

func (c *tappedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.u.mu.Lock()
	defer c.u.mu.Unlock()
	c.received.Write(b[:n])
	return n, err
}

// heard returns where the user has received a word, with its surroundings; "": nowhere.
func (u *tenant) heard(word string) string {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, b := range u.received {
		if i := bytes.Index(b.Bytes(), []byte(word)); i >= 0 {
			return string(b.Bytes()[max(0, i-200):min(b.Len(), i+200)])
		}
	}
	return ""
}

// admin returns the user's client of a node.
func (u *tenant) admin(m *Machine) *manage.Client {
	c := manage.NewClientOn(u, m.Host+Port)
	context.AfterFunc(u.w.Ctx, c.Close)
	return c
}

// program starts a client of the user that follows the map, as sheep-nbd does.
func (u *tenant) program() *Program {
	var nodes []string
	for _, m := range u.w.Machines() {
		nodes = append(nodes, m.Host+Port)
	}
	id, log := state.ClientOf(u.user, "1"), u.w.log(u.user)
	p := &Program{Host: u.user, w: u.w, closed: make(chan struct{})}
	p.watcher = must(client.Watch(u.w.Ctx, client.WatchConfig{Nodes: nodes, Net: u, ID: id, Logger: log}))
	p.Client = must(client.New(client.Config{Maps: p.watcher, Net: u, Propose: p.watcher.Propose, Latest: p.watcher.Latest, ID: id, Owner: u.user, Logger: log}))
	u.w.mu.Lock()
	defer u.w.mu.Unlock()
	u.w.programs = append(u.w.programs, p)
	return p
}

// requestOn sends "METHOD PATH BODY" to the first node.
func (w *World) requestOn(n wire.Network, line string) (status int, answer string) {
	words := append(strings.SplitN(line, " ", 3), "")
	dial := func(_ context.Context, _, addr string) (net.Conn, error) { return n.Dial(addr, time.Minute) }
	c := http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
	resp := must(c.Do(must(http.NewRequestWithContext(w.Ctx, words[0], "http://"+w.Machine(0).Host+Port+words[1], strings.NewReader(words[2])))))
	defer resp.Body.Close()
	return resp.StatusCode, string(must(io.ReadAll(resp.Body)))
}

func TestATenantNearItsQuotaIsAFinding(t *testing.T) {
	Run(t, Options{Secure: true, Nodes: 1, Groups: 4}, func(t *testing.T, w *World) {
		acme := w.addTenant("acme", state.Quota{Size: new(uint64(10 << 20)), VDIs: new(uint64(5))})
		root, own := w.Machine(0).Admin(), acme.admin(w.Machine(0))
		finding := func() *health.Finding {
			all := must(root.Status(w.Ctx)).Findings
			if i := slices.IndexFunc(all, func(f health.Finding) bool { return f.Code == health.QuotaNear }); i >= 0 {
				return &all[i]
			}
			return nil
		}
		must(own.CreateVDI(w.Ctx, manage.CreateRequest{Name: "acme.a", Size: 8 << 20}))
		if f := finding(); f != nil {
			t.Errorf("at four fifths: %+v", f)
		}
		must(own.ResizeVDI(w.Ctx, manage.ResizeRequest{Name: "acme.a", Size: 9 << 20}))
		f := finding()
		if f == nil || f.Subject.Name != "acme" || !strings.Contains(f.Remedies[0].Text, "`sheep tenant set acme --size 16M`") {
			t.Fatalf("at nine tenths: %+v", f)
		}
		if space := must(own.Space(w.Ctx)); space.Available != 1<<20 || space.Pools[0].Total() != 10<<20 || space.Tenant.Used.VDIs != 1 {
			t.Errorf("the tenant's space: %+v", space)
		}
		if _, err := own.CreateVDI(w.Ctx, manage.CreateRequest{Name: "acme.b", Size: 2 << 20}); !errors.Is(err, syscall.ENOSPC) || manage.ReasonOf(err) != manage.OverQuota {
			t.Errorf("beyond the quota: %v", err)
		}
		if status, answer := w.requestOn(acme, `POST /v1/vdis {"name":"acme.b","size":2097152}`); status != http.StatusInsufficientStorage || !strings.Contains(answer, `"reason":"quota"`) {
			t.Errorf("beyond the quota, by HTTP: %d %s", status, answer)
		}
		reader := w.addUser(manage.CreateUserRequest{User: "rita", Role: state.Reader})
		for request, want := range map[string]string{
			"GET /metrics": `sheepdog_tenant_size_limit_bytes\{tenant="acme"\} 1.048576e\+07\n(?s:.*)sheepdog_tenant_vdis\{tenant="acme"\} 1\n`,
			"GET /":        `id="tenant-acme"(?s:.*)near its quota(?s:.*)9.0 MB of 10 MB`,
		} {
			if _, answer := w.requestOn(reader, request); !regexp.MustCompile(want).MatchString(answer) {
				t.Errorf("%s lacks %s", request, want)
			}
		}

		// Now the drives are what limits the tenant.
		must(root.SetQuota(w.Ctx, manage.QuotaRequest{Name: "acme", Quota: state.Quota{Size: new(uint64(1 << 60))}}))
		if f := finding(); f != nil {
			t.Errorf("with a larger quota: %+v", f)
		}
		if got, free := must(own.Space(w.Ctx)).Available, must(root.Space(w.Ctx)).Available; got == 0 || got > 2*free {
			t.Errorf("the tenant has %d bytes available, and the cluster %d", got, free)
		}
	})
}

func TestATenantUsesNVMeWithTheSecretsOfItsHost(t *testing.T) {
	Run(t, Options{Secure: true, NVMe: true, Nodes: 1, Groups: 4}, func(t *testing.T, w *World) {
		root, host := w.Machine(0).Admin(), w.NVMeHost(1)
		w.Until(time.Minute, "the node is a portal", func() bool { return w.Map().Nodes[0].Portal != "" })
		// grant gives the host to a new tenant, which grants it a VDI.
		grant := func(name string) (*manage.Client, manage.Export, manage.HostSecrets) {
			own := w.addTenant(name, state.Quota{}).admin(w.Machine(0))
			must(root.AddTenantHost(w.Ctx, manage.AddTenantHostRequest{Name: name, Host: host.NQN}))
			must(own.CreateVDI(w.Ctx, manage.CreateRequest{Name: name + ".db", Size: 1 << 20}))
			x := must(own.GrantHost(w.Ctx, manage.GrantHostRequest{Name: name + ".db", Host: host.NQN}))
			return own, x, must(own.RenewHostSecret(w.Ctx, manage.HostRequest{Host: host.NQN}))
		}
		write := func(x manage.Export, secrets manage.HostSecrets) error {
			cfg := host.Config(x)
			cfg.HostSecret = must(nvme.ParseSecret(secrets.HostSecret))
			d := initiator.Open(cfg, Portals(x)...)
			defer d.Close()
			ctx, cancel := context.WithTimeout(w.Ctx, time.Minute)
			defer cancel()
			return d.Write(ctx, make([]byte, 4096), 0)
		}
		acme, x, secrets := grant("acme")
		if err := write(x, secrets); err != nil {
			t.Fatal(err)
		}
		must(acme.RevokeHost(w.Ctx, manage.RevokeHostRequest{Name: "acme.db", Host: host.NQN}))
		must(root.RemoveTenantHost(w.Ctx, manage.TenantHostRequest{Name: "acme", Host: host.NQN}))
		if now := must(root.HostSecrets(w.Ctx, manage.HostRequest{Host: host.NQN})); now == secrets {
			t.Error("the host has kept the secrets that its former tenant knows")
		}
		_, x, theirs := grant("beta")
		if _, err := acme.HostSecrets(w.Ctx, manage.HostRequest{Host: host.NQN}); !errors.Is(err, fs.ErrPermission) {
			t.Errorf("the former tenant asks for the secrets: %v", err)
		}
		if write(x, secrets) == nil || write(x, theirs) != nil {
			t.Error("only the new tenant's secrets may open its VDI")
		}
	})
}

// BenchmarkTenantCreate creates VDIs by HTTP in a cluster of 100 tenants with 100 VDIs each. The
// operator and the tenant take turns, so that both meet the same map and the same load.
func BenchmarkTenantCreate(b *testing.B) {
	RunLive(b, Options{Secure: true, Groups: 4}, func(w *World) {
		quota := state.Quota{Size: new(uint64(1 << 50)), VDIs: new(uint64(1e6)), Snapshots: new(uint64(500))}
		var wg sync.WaitGroup
		for i := range 100 {
			name := fmt.Sprint("t", i)
			if i > 0 {
				w.Propose(&state.Command{SetTenant: &state.SetTenant{Tenant: name, Create: true, Quota: quota}})
			}
			wg.Go(func() {
				for j := range 100 {
					w.Create(fmt.Sprint(name, ".vm", j), 1<<30)
				}
			})
		}
		wg.Wait()
		var clients [2]*manage.Client
		for i, n := range []wire.Network{w.addUser(manage.CreateUserRequest{User: "olga", Role: state.Operator}), w.addTenant("t0", quota).dialer} {
			clients[i] = manage.NewClientOn(n, w.Machine(0).Host+Port)
			defer clients[i].Close()
		}
		var took [2][]time.Duration
		for n := 0; b.Loop(); n++ {
			for i, c := range clients {
				began := time.Now()
				if err := c.Call(w.Ctx, http.MethodPost, "/v1/vdis", manage.CreateRequest{Name: fmt.Sprint("t0.new", n, "-", i), Size: 1 << 30}, nil); err != nil {
					b.Fatal(err)
				}
				took[i] = append(took[i], time.Since(began))
			}
		}
		for i, who := range []string{"operator", "tenant"} {
			slices.Sort(took[i])
			b.ReportMetric(took[i][0].Seconds()*1000, who+"-fastest-ms")
			b.ReportMetric(took[i][b.N/2].Seconds()*1000, who+"-median-ms")
		}
	})
}

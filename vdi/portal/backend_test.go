package portal

import (
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/nvme"
)

func TestOnlySecretsThatWorkAreKept(t *testing.T) {
	serial := func(n uint64) state.HostSecret { return state.HostSecret{Key: "k", Serial: n} }
	host := state.ExportHost{NQN: "granted"}
	host.Former[0] = serial(2)
	m := &state.Map{Trust: &state.Trust{HostKey: state.HostKey{Secret: "k"}}, HostSerials: map[string]uint64{"granted": 3},
		Exports: []*state.Export{{Hosts: []state.ExportHost{host}}}}
	stays := map[secretName]bool{
		{"granted", serial(3)}: true,
		{"granted", serial(2)}: true,
		{"granted", serial(1)}: false,
		{"revoked", serial(0)}: false,
	}
	p := new(Portal)
	for name := range stays {
		p.secrets.Store(name, nvme.Secrets{})
	}
	p.forgetSecrets(m)
	for name, want := range stays {
		if _, has := p.secrets.Load(name); has != want {
			t.Errorf("%v is kept: %v", name, has)
		}
	}
}

package main

import (
	"crypto/tls"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

func TestATenantBacksUpWithoutWarnings(t *testing.T) {
	archive := t.TempDir()
	simulateHosts(t)
	world.Run(t, world.Options{Nodes: 1, Groups: 1, Secure: true, Tenant: "acme"}, func(t *testing.T, w *world.World) {
		node := w.Machine(0)
		user, err := node.Admin().CreateUser(w.Ctx, manage.CreateUserRequest{User: "ann", Tenant: "acme"})
		if err != nil {
			t.Fatal(err)
		}
		t.Setenv("SHEEP_TOKEN", user.Token)
		commandNetwork = func(token *access.Token) wire.Network {
			signed, err := node.Admin().Login(w.Ctx, token)
			if err != nil {
				t.Error(err)
			}
			return trust.NewDialer(trust.DialerConfig{Authority: node.Node().Trust().Authority(), Net: w.Network("desk"),
				Certificate: &tls.Certificate{Certificate: [][]byte{signed.Certificate}, PrivateKey: token.Key}})
		}
		w.Create("acme.db", 4<<20)
		w.Create("other", 4<<20)
		for range 2 {
			var out, errs strings.Builder
			code := run(w.Ctx, []string{"sheep", "backup", "run", "--new", "-a", node.Host, archive}, nil, &out, &errs)
			if said := out.String() + errs.String(); code != 0 || !strings.Contains(said, "1 of 1 VDIs backed up") || strings.Contains(said, "denied") || strings.Contains(said, "no retention rule") {
				t.Fatalf("exit code %d: %s", code, said)
			}
			time.Sleep(2 * time.Second)
		}
		if m := w.Map(); !m.Working("acme.db").LastBackup.IsZero() || len(m.BackupTargets) > 0 {
			t.Error("the tenant's run counts as an operator's")
		}
	})
}

func TestStoredNeedsAUnit(t *testing.T) {
	var said strings.Builder
	line := []string{"sheep", "tenant", "create", "acme", "--default-snapshots", "7 daily", "--stored", "100", "--size", "100"}
	want := "only 100 bytes; add a unit, as in `sheep tenant create acme --size 100 --stored 100G --default-snapshots '7 daily'`\n"
	if code := run(t.Context(), line, nil, io.Discard, &said); code != exitUsage || !strings.HasSuffix(said.String(), want) {
		t.Errorf("exit code %d: %s", code, &said)
	}
	for _, value := range []string{"0", "100B", "100G", "1048576", "none"} {
		said.Reset() // the next check refuses the line, before it is sent
		run(t.Context(), []string{"sheep", "tenant", "set", "acme", "--stored", value, "--iops", ""}, nil, io.Discard, &said)
		if !strings.HasPrefix(said.String(), "Invalid --iops") {
			t.Errorf("--stored %s: %s", value, &said)
		}
	}
}

func TestAVDIsCeilingReplacesItsTenants(t *testing.T) {
	m := &state.Map{Tenants: []*state.Tenant{{Name: "acme", Ceilings: map[string]string{"iops": "1000", "burst": "5s"}}}}
	for name, want := range map[string]string{"acme.vm": "burst=5s; iops=3000", "gone.vm": ""} {
		if got := ceilingsText(m, &state.VDI{Name: name, Ceilings: map[string]string{"iops": "3000"}}); got != want {
			t.Errorf("%s has %q", name, got)
		}
	}
}

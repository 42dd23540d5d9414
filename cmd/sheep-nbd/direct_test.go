package main

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/internal/app/claim"
	"github.com/sheepdog-go/sheepdog/internal/app/direct"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi"
)

// directOn returns a sheep-nbd --direct with the ID "host", on the machine of the first node.
func directOn(t *testing.T, w *world.World, target string) *localNode {
	d := new(disks)
	d.client = w.ProgramWith("host", func(c *client.Config) { d.watcher = c.Maps.(*client.Watcher) }).Client
	o, log := &options{direct: true, target: target}, slog.New(slog.DiscardHandler)
	r := newRouting(claim.New(claim.Config{Host: claim.Processes{}, Logger: log}), o, log)
	r.connect(d, vdi.NewBackend(d.client, vdi.BackendOptions{Only: target}), o)
	r.node.place = &client.Place{Hosts: []string{w.Machine(0).Host}}
	return r.node
}

func TestClientsComeBackToTheVDIThatTheNodeServed(t *testing.T) {
	world.Run(t, world.Options{Nodes: 1, Groups: 4}, func(t *testing.T, w *world.World) {
		w.Create("vm", 4<<20)
		n := directOn(t, w, "vm")
		if _, err := w.Machine(0).Admin().DeleteVDI(w.Ctx, manage.DeleteRequest{Name: "vm"}); err != nil {
			t.Fatal(err)
		}
		w.Create("vm", 4<<20)
		w.Program("host+1").Disk("vm")
		if _, err := w.Machine(0).Admin().RenameVDI(w.Ctx, manage.RenameRequest{Name: "vm", To: "renamed"}); err != nil {
			t.Fatal(err)
		}
		w.Create("vm", 4<<20)
		w.Pass(time.Second)
		if n.Serves(direct.Node{}); n.Current() != "renamed" {
			t.Errorf("they would get %s", n.Current())
		}
	})
}

func TestNodeGetsTheTicket(t *testing.T) {
	world.Run(t, world.Options{Nodes: 1, Groups: 4}, func(t *testing.T, w *world.World) {
		w.Create("vm", 4<<20)
		n := directOn(t, w, "vm")
		n.o.device, n.d.vdi = deviceOptions{wanted: true, ticket: "mine"}, n.d.client.Map().Working("vm")
		offer, ended := n.Offer(direct.Node{})
		if ended(); offer.Ticket != "mine" {
			t.Errorf("a forced detach would not fence %+v", offer)
		}
	})
}

// The node would not apply a tenant's ceilings to a snapshot.
func TestSnapshotOfATenantStaysHere(t *testing.T) {
	world.Run(t, world.Options{Nodes: 1, Groups: 4, Secure: true, Tenant: "acme"}, func(t *testing.T, w *world.World) {
		w.Create("acme.vm", 4<<20)
		w.Snapshot("acme.vm", "one")
		w.Whole()
		n := directOn(t, w, "acme.vm")
		if _, err := n.Choose(); err != nil {
			t.Errorf("its working VDI: %v", err)
		}
		n.Backend = vdi.NewBackend(n.d.client, vdi.BackendOptions{Only: "acme.vm:one"})
		if _, err := n.Choose(); err == nil || !strings.Contains(err.Error(), "tenant") {
			t.Errorf("its snapshot: %v", err)
		}
	})
}

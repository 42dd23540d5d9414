package main

import (
	"bytes"
	"context"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/admin/admintest"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/rescue"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// joiningNode refuses every preview. It is in service in a rescued cluster from the third on.
type joiningNode struct {
	admin.LocalNode
	admin.Rescuer
	previews atomic.Int32
}

func (n *joiningNode) RescuePending() rescue.Pending { return rescue.Pending{} }

func (n *joiningNode) RescuePreview(context.Context) (rescue.Preview, error) {
	n.previews.Add(1)
	return rescue.Preview{}, rescue.Refuse(state.Busy, "not now")
}

func (n *joiningNode) Self() manage.Self { return manage.Self{Lease: n.previews.Load() >= 3} }

func (n *joiningNode) Map() *state.Map {
	m := *n.LocalNode.Map()
	m.Rescues = []state.Rescue{{Time: time.Now()}}
	return &m
}

func TestRescueWaitsForAJoiningNode(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	addr := l.Addr().String()
	joining := &joiningNode{LocalNode: admintest.New(addr).Node(0)}
	node := admin.New(joining, admin.Config{Logger: slog.New(slog.DiscardHandler), Features: admin.Features{Rescuer: joining}})
	defer node.Shutdown(t.Context())
	go node.Serve(l)

	for _, want := range []string{"The cluster is rescued.", "Failed to rescue the cluster: not now"} {
		var out bytes.Buffer
		code := run(t.Context(), []string{"sheep", "cluster", "rescue", "-f", "-a", addr}, strings.NewReader(""), &out, &out)
		if !strings.Contains(out.String(), want) || (code == exitOK) == strings.HasPrefix(want, "Failed") {
			t.Errorf("exit code %d and %q, want %q", code, out.String(), want)
		}
	}
}

package watch

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/monitor"
)

func TestPollerAsksAnyNodeThatServes(t *testing.T) {
	var statuses sync.Map // by address; a node without one fails
	var addrs []string
	for range 2 {
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if st, ok := statuses.Load(r.Host); !ok {
				w.WriteHeader(http.StatusBadGateway)
			} else {
				json.NewEncoder(w).Encode(st)
			}
		}))
		defer node.Close()
		addrs = append(addrs, node.Listener.Addr().String())
	}
	status := func(cluster string, is manage.Condition, code health.Code) *manage.Status {
		return &manage.Status{Cluster: cluster, Is: is, Findings: []health.Finding{{Key: health.Key{Code: code}}},
			Epochs: []manage.Epoch{{Nodes: []string{addrs[0] + ":64", addrs[1] + ":64"}}}}
	}
	serving := status("c", manage.Degraded, health.NodeDown)
	p := &Poller{Addrs: addrs[:1], Dial: manage.NewClient}
	defer p.Close()
	var known Members
	for _, step := range []struct {
		what         string
		named, other *manage.Status
		want         string
	}{
		{"both serve", serving, serving, "node-down"},
		{"the named node is down", nil, serving, "node-down"},
		{"the other node is cut off", serving, status("c", manage.CutOff, health.CutOff), "node-down"},
		{"no node serves", nil, status("c", manage.NoMajority, health.NoQuorum), "no-quorum"},
		{"the other node has joined another cluster", nil, status("d", manage.Running, health.ClusterOpen), "no-node-answers"},
		{"both are down", nil, nil, "no-node-answers"},
	} {
		statuses.Clear()
		for i, st := range []*manage.Status{step.named, step.other} {
			if st != nil {
				statuses.Store(addrs[i], st)
			}
		}
		o, got := p.Poll(t.Context(), known), ""
		if len(o.Members.Addrs) > 0 {
			known = o.Members
		}
		for _, f := range o.Findings {
			got += fmt.Sprint(f.Code, " ", f.Severity, " ", f.Subject.Label())
		}
		if !strings.HasPrefix(got, step.want) || (got == "") != (step.want == "") {
			t.Errorf("%s: got %q, want %q", step.what, got, step.want)
		}
	}
}

func TestABusyNodeIsNotTakenForSilent(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/v1/findings" {
			<-r.Context().Done()
			return
		}
		json.NewEncoder(w).Encode(monitor.Assessment{Told: manage.Told{Is: manage.Degraded}, Survives: new(manage.Survival),
			Findings: []health.Finding{{Key: health.Key{Code: health.NodeDown}}}})
	}))
	defer node.Close()
	p := &Poller{Addrs: []string{node.Listener.Addr().String()}, Dial: manage.NewClient, timeout: 20 * time.Millisecond}
	defer p.Close()
	if o := p.Poll(t.Context(), Members{Cluster: "c"}); !o.Serves || o.Members.Cluster != "c" || len(o.Findings) != 1 || o.Findings[0].Code != health.NodeDown {
		t.Errorf("%+v", o)
	}
}

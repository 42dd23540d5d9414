package traffic

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

const (
	reportEvery = time.Second
	reportWait  = time.Second // for a node's answer
)

// Report tells a node of the requests that a program has served since its last report.
type Report struct {
	VDI    string `json:"vdi"`
	Disk   uint64 `json:"disk"`   // state.VDI.Disk; it finds a VDI that was renamed
	Counts Counts `json:"counts"` // read, write, flush, discard
	// LimitMicros is how long they have waited for the VDI's limits.
	LimitMicros uint64 `json:"limitMicros,omitempty"`
}

// Waits returns how long requests have waited for the limits of their VDIs, by name.
type Waits func() map[string]time.Duration

// Send empties the counter of v into a node's table once a second, and once more when ctx ends. It
// stays with one node until that node fails. It repeats no report, so no request counts twice.
func Send(ctx context.Context, c *Counter, limited Waits, v *state.VDI, agreed func() *state.Map, dial func(string, time.Duration) (net.Conn, error)) {
	client := &http.Client{Timeout: reportWait, Transport: &http.Transport{ // no proxy
		DialContext: func(_ context.Context, _, addr string) (net.Conn, error) { return dial(addr, reportWait) },
	}}
	defer client.CloseIdleConnections()
	tick := time.NewTicker(reportEvery)
	defer tick.Stop()
	var reported map[string]time.Duration
	for turn, last := v.Disk, false; !last; {
		select {
		case <-tick.C:
		case <-ctx.Done():
			last = true
		}
		up := slices.DeleteFunc(slices.Clone(agreed().Nodes), func(n *state.Node) bool { return !n.Up || n.Removed })
		if len(up) == 0 {
			continue
		}
		r := Report{VDI: v.Name, Disk: v.Disk, Counts: c.take()}
		if r.Counts == (Counts{}) {
			continue
		}
		waited := limited()
		r.LimitMicros = uint64(waitedSince(reported, waited).Microseconds())
		if reported = waited; !r.post(client, up[turn%uint64(len(up))].Addr) {
			turn++
		}
	}
}

// waitedSince adds up the growth between two results of Waits. A renamed VDI gets a new counter,
// and its old one disappears.
func waitedSince(before, now map[string]time.Duration) (sum time.Duration) {
	for name, d := range now {
		sum += max(0, d-before[name])
	}
	return sum
}

// post says whether the node took the report.
func (r *Report) post(client *http.Client, addr string) bool {
	body, _ := json.Marshal(r) // numbers and a string always encode
	resp, err := client.Post("http://"+addr+"/v1/traffic", "application/json", bytes.NewReader(body))
	if err != nil {
		return false
	}
	defer resp.Body.Close()
	io.Copy(io.Discard, resp.Body)
	return resp.StatusCode == http.StatusOK
}

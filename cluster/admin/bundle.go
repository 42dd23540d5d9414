package admin

import (
	"archive/tar"
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"fmt"
	"io/fs"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/monitor"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// People attach bundles to public bug reports. So a bundle takes only the parts of the cluster map
// that are named here, and a new field of the map stays out until somebody adds it.

const (
	bundleCPUSecondsMax = 60
	bundleFileWait      = 20 * time.Second
	// reportAgeMax lets `sheep cluster doctor --bundle` include the report that it has printed.
	reportAgeMax = 5 * time.Minute
)

// bundle is an archive that is being sent. Its methods are safe for concurrent use.
type bundle struct {
	mu      sync.Mutex
	tar     *tar.Writer
	missing bytes.Buffer
}

// add ignores errors: the archive keeps the first, and the request's context ends with it.
func (b *bundle) add(name string, content []byte, missing error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if missing != nil {
		fmt.Fprintf(&b.missing, "%s: %v\n", name, missing)
		return
	}
	b.tar.WriteHeader(&tar.Header{Name: "sheepdog-bundle/" + name, Mode: 0o600, Size: int64(len(content)), ModTime: time.Now().Truncate(time.Second)})
	b.tar.Write(content)
}

func (b *bundle) addJSON(name string, v any) {
	content, err := json.MarshalIndent(v, "", " ")
	b.add(name, content, err)
}

// postBundle needs no quorum, and lists in missing.txt what it could not get.
func (s *Server) postBundle(w http.ResponseWriter, r *http.Request) (any, error) {
	text := cmp.Or(r.URL.Query().Get("seconds"), "5")
	seconds, err := strconv.Atoi(text)
	if err != nil || seconds < 0 || seconds > bundleCPUSecondsMax {
		return nil, manage.Malformed("invalid duration %.20q: use 0 to %d seconds", text, bundleCPUSecondsMax)
	}
	w.Header().Set("Content-Type", "application/gzip")
	zip, _ := gzip.NewWriterLevel(w, gzip.BestSpeed)
	b, ctx := &bundle{tar: tar.NewWriter(zip)}, r.Context()
	if last := s.doctor.Last(); last != nil && time.Since(last.Time) < reportAgeMax {
		b.addJSON("doctor.json", last)
	} else if report, err := s.doctor.Run(ctx, manage.DoctorRequest{}, nil); err == nil {
		b.addJSON("doctor.json", report)
	} else {
		b.add("doctor.json", nil, err)
	}
	o := s.gather(ctx)
	b.addCluster(o)
	monitor.Each(o.Nodes, func(_ int, n *manage.Node) { b.addNode(ctx, s.peer(n.Addr()), n, seconds) })
	b.add("missing.txt", b.missing.Bytes(), nil)
	if cmp.Or(b.tar.Close(), zip.Close()) != nil {
		panic(http.ErrAbortHandler) // so that what was sent does not look complete
	}
	return streamed{}, nil
}

func (b *bundle) addCluster(o *Overview) {
	b.addJSON("status.json", o.Status)
	b.addJSON("nodes.json", o.Nodes)
	b.addJSON("events.json", o.Events)
	b.addJSON("traffic.json", o.Traffic)
	vdis := manage.VDIsOf(o.Map, o.Usage)
	for i := range vdis {
		vdis[i].Attributes, vdis[i].Encryption = nil, withoutKey(vdis[i].Encryption)
	}
	b.addJSON("vdis.json", vdis)
	b.addJSON("placement.json", struct {
		Nodes    []*state.Node    `json:"nodes"`
		Groups   []*state.Group   `json:"groups"`
		Sessions []*state.Session `json:"sessions"`
	}{o.Map.Nodes, o.Map.Groups, o.Map.Sessions})
}

func withoutKey(e *manage.Encryption) *manage.Encryption {
	if e == nil {
		return nil
	}
	return &manage.Encryption{Cipher: e.Cipher}
}

// addNode adds the files of one node, which it requests like those of any other.
func (b *bundle) addNode(ctx context.Context, c *manage.Client, n *manage.Node, cpuSeconds int) {
	dir := "nodes/" + strings.NewReplacer(":", "_", "/", "_", "[", "", "]", "").Replace(n.Addr()) + "/"
	if n.Self == nil {
		b.add(dir, nil, fmt.Errorf("%s; attach the output of `journalctl -u sheep` from that machine", n.Fault))
		return
	}
	fetch := func(name, path string, wait time.Duration) {
		ctx, cancel := context.WithTimeout(ctx, wait)
		defer cancel()
		var content bytes.Buffer
		err := c.Download(ctx, &content, http.MethodGet, path)
		b.add(dir+name, content.Bytes(), err)
	}
	fetch("log.txt", "/v1/log", bundleFileWait)
	fetch("options.json", "/v1/options?pretty", bundleFileWait)
	fetch("metrics.txt", "/metrics", bundleFileWait)
	fetch("goroutine.pprof", "/v1/profile/goroutine", bundleFileWait)
	fetch("heap.pprof", "/v1/profile/heap", bundleFileWait)
	if cpuSeconds > 0 {
		fetch("cpu.pprof", "/v1/profile/cpu?seconds="+strconv.Itoa(cpuSeconds), bundleFileWait+time.Duration(cpuSeconds)*time.Second)
	}
}

var errNoMachine = refuse(fs.ErrNotExist, "this node does not report its log and its options")

func (s *Server) getLog(w http.ResponseWriter, r *http.Request) (any, error) {
	if s.can.Machine == nil {
		return nil, errNoMachine
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Write(s.can.Machine.Log(r.Context()))
	return streamed{}, nil
}

func (s *Server) getOptions(http.ResponseWriter, *http.Request) (any, error) {
	if s.can.Machine == nil {
		return nil, errNoMachine
	}
	return s.can.Machine.Options(), nil
}

package manage

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// answerBytesMax bounds every answer but the map, which is read as it comes and may have any size.
const answerBytesMax = 256 << 20

// lineBytesMax bounds a line of a streamed answer, which may name every group.
const lineBytesMax = 16 << 20

// mapSilenceMax is for how long a node may send nothing of a map: longer than it waits for a newer
// one (mapWait).
const mapSilenceMax = 45 * time.Second

// ProgramHeader marks the requests of a Client. A browser does not let a page send a header whose
// name begins with Sec-, so a node need not doubt the Host of such a request.
const ProgramHeader = "Sec-Sheepdog-Program"

// Client is the Go client of a cluster, by way of one node. It is safe for concurrent use.
//
// It has every operation of [Manager]. These run in the caller's process, on the routes for the map
// and for commands: so they work with nodes of the previous release, and a command whose answer is
// lost can be repeated without being applied twice.
type Client struct {
	*Manager
	addr string
	http *http.Client

	ifMatch string // the header of its requests; "": none
}

// Observed returns a client that shares c's connections, and whose operations report to o.
func (c *Client) Observed(o Observer) *Client {
	m := *c.Manager
	m.Observer = o
	return &Client{Manager: &m, addr: c.addr, http: c.http}
}

const dialTimeout = 5 * time.Second

// NewClient returns a client of the node at addr (host:port). Nothing is sent yet.
func NewClient(addr string) *Client { return NewClientOn(wire.TCP{}, addr) }

// Network connects to a node's port.
type Network interface {
	Dial(addr string, timeout time.Duration) (net.Conn, error)
}

// NewClientOn is NewClient by a network of the caller's: a node's own, or a simulated one.
func NewClientOn(n Network, addr string) *Client {
	connect := func(ctx context.Context, _, addr string) (net.Conn, error) {
		conn, err := wire.DialOnce(ctx, n.Dial, addr, dialTimeout)
		if err != nil {
			return nil, err
		}
		return newAnsweringConn(conn), nil
	}
	c := &Client{addr: addr, http: &http.Client{Transport: &http.Transport{DialContext: connect, IdleConnTimeout: 30 * time.Second}}}
	c.Manager = &Manager{Cluster: c, Reports: c, Data: nodeMover{c}}
	return c
}

// Addr is who is asked.
func (c *Client) Addr() string { return c.addr }

// Close lets idle connections go.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// do sends body (nil: none) as JSON and returns the answer's body.
func (c *Client) do(ctx context.Context, method, path string, body any) (io.ReadCloser, error) {
	var r io.Reader
	if body != nil {
		b, err := json.Marshal(body)
		if err != nil {
			return nil, err
		}
		r = bytes.NewReader(b)
	}
	req, err := http.NewRequestWithContext(ctx, method, "http://"+c.addr+path, r)
	if err != nil {
		return nil, &ConnError{c.addr, err}
	}
	req.Header.Set(ProgramHeader, "1")
	if c.ifMatch != "" {
		req.Header.Set("If-Match", c.ifMatch)
	}
	if body != nil {
		req.Header.Set("Content-Type", "application/json")
	}
	resp, err := c.http.Do(req)
	if err != nil {
		if ctx.Err() != nil {
			return nil, fmt.Errorf("%s %s of %s: %w", method, path, c.addr, context.Cause(ctx))
		}
		if denied, ok := errors.AsType[*state.Error](err); ok { // the network's own login failed
			return nil, denied
		}
		return nil, &ConnError{c.addr, err}
	}
	if resp.StatusCode == http.StatusOK {
		return resp.Body, nil
	}
	defer resp.Body.Close()
	e := new(Error)
	b, _ := io.ReadAll(io.LimitReader(resp.Body, 64<<10))
	if json.Unmarshal(b, e) != nil || e.Text == "" || e.Code == NoRoute {
		return nil, &ConnError{c.addr, fmt.Errorf("it answers %s to %s %s: it is not a sheep daemon of this version", resp.Status, method, path)}
	}
	return nil, e
}

// Call sends a request to any route, and decodes the answer into v. body and v may be nil.
func (c *Client) Call(ctx context.Context, method, path string, body, v any) error {
	r, err := c.do(ctx, method, path, body)
	if err != nil {
		return err
	}
	defer r.Close()
	b, err := io.ReadAll(io.LimitReader(r, answerBytesMax))
	if err != nil {
		return &ConnError{c.addr, err}
	}
	if v == nil {
		return nil
	}
	if err := json.Unmarshal(b, v); err != nil {
		return fmt.Errorf("parse the response of %s to %s: %w", c.addr, path, err)
	}
	return nil
}

// fetch is Call with a typed result.
func fetch[T any](ctx context.Context, c *Client, method, path string, body any) (v T, err error) {
	err = c.Call(ctx, method, path, body, &v)
	return v, err
}

// Condition asks how the cluster is, as that node sees it by itself. It answers at once.
func (c *Client) Condition(ctx context.Context) (Told, error) {
	return fetch[Told](ctx, c, http.MethodGet, "/v1/condition", nil)
}

// Map fetches the newest agreed map. A node that cannot know it refuses.
func (c *Client) Map(ctx context.Context) (*state.Map, error) {
	return served(c.getMap(ctx, nil))
}

// MapAfter fetches the map once it is newer than index; after some seconds it returns the map as it
// is.
func (c *Client) MapAfter(ctx context.Context, index uint64) (*state.Map, error) {
	return c.getMap(ctx, url.Values{"after": {strconv.FormatUint(index, 10)}})
}

// Family fetches the map with no other VDIs than those that a name means and their relations
// (state.Map.Family).
func (c *Client) Family(ctx context.Context, name string) (*state.Map, error) {
	return served(c.getMap(ctx, url.Values{"vdi": {name}}))
}

// FamilyAfter is Family once the map is newer than index; after some seconds as it is.
func (c *Client) FamilyAfter(ctx context.Context, name string, index uint64) (*state.Map, error) {
	return c.getMap(ctx, url.Values{"vdi": {name}, "after": {strconv.FormatUint(index, 10)}})
}

// served refuses the newest map of an outdated cluster, which a node of an older release sends.
func served(m *state.Map, err error) (*state.Map, error) {
	if err == nil && m.Outdated() {
		return nil, state.ErrOutdated
	}
	return m, err
}

func (c *Client) getMap(ctx context.Context, query url.Values) (*state.Map, error) {
	path, read := (&url.URL{Path: "/v1/map", RawQuery: query.Encode()}).String(), state.ReadMap
	if query.Has("brief") {
		read = state.ReadBrief
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silent := time.AfterFunc(mapSilenceMax, func() { cancel(fmt.Errorf("it has sent no data for %s", mapSilenceMax)) })
	defer silent.Stop()
	r, err := c.do(ctx, http.MethodGet, path, nil)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	from := &mapBody{Reader: r, silent: silent}
	m, err := read(from)
	if from.err != nil {
		return nil, &ConnError{c.addr, cmp.Or(context.Cause(ctx), from.err)}
	}
	if err != nil {
		return nil, fmt.Errorf("parse the cluster map that %s sent: %w", c.addr, err)
	}
	return m, nil
}

// mapBody is a map on its way. It remembers why there was no more to read, unless it was the end.
type mapBody struct {
	io.Reader
	silent *time.Timer // runs while nothing comes
	err    error
}

func (r *mapBody) Read(b []byte) (int, error) {
	r.silent.Reset(mapSilenceMax)
	n, err := r.Reader.Read(b)
	if err != nil && !errors.Is(err, io.EOF) {
		r.err = err
	}
	return n, err
}

// Propose gives the cluster a command. An error means that it is not known whether the command was
// taken; a refusal is in the result.
func (c *Client) Propose(ctx context.Context, cmd *state.Command) (state.Result, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, proposeTimeout, &ConnError{c.addr, os.ErrDeadlineExceeded})
	defer cancel()
	return fetch[state.Result](ctx, c, http.MethodPost, "/v1/propose", cmd)
}

// Status asks how the cluster is.
func (c *Client) Status(ctx context.Context) (Status, error) {
	return fetch[Status](ctx, c, http.MethodGet, "/v1/status", nil)
}

// ShortStatus is Status at a lower cost: during trouble, findings have at most their best remedy.
func (c *Client) ShortStatus(ctx context.Context) (Status, error) {
	return fetch[Status](ctx, c, http.MethodGet, "/v1/status?short=1", nil)
}

// Node asks the node for itself.
func (c *Client) Node(ctx context.Context) (Node, error) {
	return fetch[Node](ctx, c, http.MethodGet, "/v1/node", nil)
}

// Nodes asks for all nodes.
func (c *Client) Nodes(ctx context.Context) ([]Node, error) {
	return fetch[[]Node](ctx, c, http.MethodGet, "/v1/nodes", nil)
}

// Recovery asks which nodes are being brought up to date.
func (c *Client) Recovery(ctx context.Context) ([]Recovery, error) {
	return fetch[[]Recovery](ctx, c, http.MethodGet, "/v1/recovery", nil)
}

// Usage asks what VDIs hold on the groups that the node is primary of, or on all.
func (c *Client) Usage(ctx context.Context, all bool) (Usage, error) {
	path := "/v1/usage"
	if all {
		path += "?" + url.Values{"all": {"1"}}.Encode()
	}
	return fetch[Usage](ctx, c, http.MethodGet, path, nil)
}

// Format makes a cluster.
func (c *Client) Format(ctx context.Context, r FormatRequest) error {
	return c.Call(ctx, http.MethodPost, "/v1/format", r, nil)
}

// Shutdown stops all nodes.
func (c *Client) Shutdown(ctx context.Context) error {
	return c.Call(ctx, http.MethodPost, "/v1/shutdown", struct{}{}, nil)
}

// Stop stops the node asked.
func (c *Client) Stop(ctx context.Context) error {
	return c.Call(ctx, http.MethodPost, "/v1/stop", struct{}{}, nil)
}

// VNodesRequest is the body of /v1/node/vnodes.
type VNodesRequest struct {
	VNodes int `json:"vnodes" required:"true" description:"1 to 65535; 64 is the share of an average node"`
}

// SetVNodes changes the share of the node asked, until that restarts. It must run with --vnodes.
func (c *Client) SetVNodes(ctx context.Context, vnodes int) error {
	return c.Call(ctx, http.MethodPut, "/v1/node/vnodes", VNodesRequest{vnodes}, nil)
}

// AddDisk gives the node asked another disk, a directory of its machine.
func (c *Client) AddDisk(ctx context.Context, dir string) error {
	return c.Call(ctx, http.MethodPost, "/v1/disk/add", DiskRequest{dir}, nil)
}

// DiskDoubt says why a directory of the node's machine may not be the disk that is meant; "":
// nothing speaks against it, or the node does not answer.
func (c *Client) DiskDoubt(ctx context.Context, dir string) string {
	var d DiskDoubt
	if err := c.Call(ctx, http.MethodPost, "/v1/disk/doubt", DiskRequest{dir}, &d); err != nil {
		return ""
	}
	return d.Doubt
}

// RemoveDisk has the node asked move everything off a disk and let it go; Node shows how far that
// is.
func (c *Client) RemoveDisk(ctx context.Context, disk string) error {
	return c.Call(ctx, http.MethodPost, "/v1/disk/remove", DiskRequest{disk}, nil)
}

// Check has all replicas compared, or those of the node's own primaries, of all groups or of those
// in only; event is called for each line.
func (c *Client) Check(ctx context.Context, self bool, only []uint32, event func(CheckEvent)) error {
	return c.CheckScope(ctx, self, &CheckRequest{Groups: only}, event)
}

// CheckFamily has all replicas of one disk's objects compared, which its snapshots and clones
// share; root is their root vid.
func (c *Client) CheckFamily(ctx context.Context, root uint32, event func(CheckEvent)) error {
	return c.CheckScope(ctx, false, &CheckRequest{Root: root}, event)
}

// CheckScope is Check and CheckFamily in one. With self, only the groups that the node is primary
// of are checked.
func (c *Client) CheckScope(ctx context.Context, self bool, q *CheckRequest, event func(CheckEvent)) error {
	path := "/v1/check"
	if self {
		path += "?self=1"
	}
	r, err := c.do(ctx, http.MethodPost, path, q)
	if err != nil {
		return err
	}
	defer r.Close()
	lines := bufio.NewScanner(r)
	lines.Buffer(nil, lineBytesMax)
	ended := false
	for lines.Scan() {
		var e CheckEvent
		if err := json.Unmarshal(lines.Bytes(), &e); err != nil {
			return fmt.Errorf("parse the check results of %s: %w", c.addr, err)
		}
		ended = ended || e.End
		event(e)
	}
	if err := lines.Err(); err != nil {
		return &ConnError{c.addr, err}
	}
	if !ended {
		return &ConnError{c.addr, errors.New("the connection ended before the check did")}
	}
	return nil
}

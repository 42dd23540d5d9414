// Refused sends every route and every kind of frame to a story's secure node, as callers who lack
// the right. It fails unless each is refused with the reason and a line in the node's log.
//
//	refused ADDRESS LOG READER-DIR REMOVED-NODE-DIR
//
// READER-DIR has the certificates of a user "rita" with the role reader and no grants. The cluster
// needs a disk. Run it on a host that is no node.
package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

const patience = time.Minute

// caller is somebody who must be refused.
type caller struct {
	name   string
	net    wire.Network
	reason string // a regular expression for the refusal
}

// route is an operation of the OpenAPI description.
type route struct {
	ID   string `json:"operationId"`
	Role string `json:"x-role"`
}

// node is the one under test.
type node struct {
	addr, log string
	Paths     map[string]map[string]route
	disk      *state.VDI
	refused   int
}

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}

func main() {
	if len(os.Args) != 5 {
		log.Fatal("usage: refused ADDRESS LOG READER-DIR REMOVED-NODE-DIR")
	}
	n := &node{addr: os.Args[1], log: os.Args[2]}
	reader := must(tls.LoadX509KeyPair(os.Args[3]+"/client-cert.pem", os.Args[3]+"/client-key.pem"))
	all := callers(reader, os.Args[4])
	_, description := n.request(all[0], "GET", "/v1/openapi.json")
	if err := json.Unmarshal(description, n); err != nil || len(n.Paths) < 30 {
		log.Fatalf("no routes in %.200s: %v", description, err)
	}
	n.disk = must(manage.NewClientOn(all[0].net, n.addr).Map(context.Background())).VDIs[0]
	for _, c := range all {
		n.refused = 0
		n.routes(c)
		n.frames(c)
		n.raft(c)
		fmt.Printf("%s: %d refusals\n", c.name, n.refused)
	}
}

// expect ends the program unless both the answer and the log give the caller's reason.
func (n *node) expect(c caller, via, action string, refused bool, answer []byte) {
	if !refused || !regexp.MustCompile("access denied: .*("+c.reason+")").Match(answer) {
		log.Fatalf("%s, %s by %s: the answer is %.300q", c.name, action, via, answer)
	}
	n.logged(c, fmt.Sprintf(`msg="access denied".* via=%s action=%s why=.*(%s).* next=`, via, action, c.reason))
}

// logged waits for the line, because a node does not delay its answer for a slow log.
func (n *node) logged(c caller, line string) {
	wanted := regexp.MustCompile(line)
	for end := time.Now().Add(patience); !wanted.Match(must(os.ReadFile(n.log))); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			log.Fatalf("%s: the log has no line %s", c.name, line)
		}
	}
	n.refused++
}

func (n *node) request(c caller, method, path string) (int, []byte) {
	dial := func(context.Context, string, string) (net.Conn, error) { return c.net.Dial(n.addr, patience) }
	client := http.Client{Timeout: patience, Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
	client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	body, query := "{}", ""
	switch { // the command decides on these, so the request must be valid
	case path == "/v1/propose":
		body = `{"set":{"Key":"scrub-speed","Value":"1"}}`
	case path == "/v1/snapshots":
		body = fmt.Sprintf(`{"vdis":[%q]}`, n.disk.Name)
	case method == "PUT" && strings.Contains(path, "/attributes/"):
		body = `{"value":"1"}`
	case strings.HasSuffix(path, "/lock"):
		query = "?force=1"
	}
	resp := must(client.Do(must(http.NewRequest(method, "http://"+n.addr+path+query, strings.NewReader(body)))))
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusServiceUnavailable { // the node has no lease just now
		time.Sleep(100 * time.Millisecond)
		return n.request(c, method, path)
	}
	return resp.StatusCode, must(io.ReadAll(resp.Body))
}

// commandOf has the routes that leave the decision to their command, which the log then names.
var commandOf = map[string]string{
	"propose": "set", "takeSnapshot": "snapshot", "takeGroupSnapshot": "snapshot",
	"setAttribute": "setVDI", "deleteAttribute": "setVDI", "unlockVDI": "unlock",
	"handOver": "handoverVDI", "cancelHandover": "endHandover",
}

func (n *node) routes(c caller) {
	fill := strings.NewReplacer("{name}", n.disk.Name, "{file}", "page.css", "{", "", "}", "")
	for path, methods := range n.Paths {
		for method, r := range methods {
			status, answer := n.request(c, strings.ToUpper(method), fill.Replace(path))
			switch {
			case r.ID == "login", r.ID == "getPageFile": // for anybody
			case c.name == "nobody" && path == "/":
				if status != http.StatusTemporaryRedirect {
					log.Fatalf("the page does not lead to https: %d: %s", status, answer)
				}
			case c.name != "reader":
				n.expect(c, "http", r.ID, status == http.StatusUnauthorized, answer)
			case r.ID == "signIn", r.ID == "signOut": // a reader may, but with a token
			case r.ID == "getAttribute": // needs a grant
				if status != http.StatusForbidden {
					log.Fatalf("a reader's request for an attribute gives %d: %s", status, answer)
				}
			case method == "get" && r.ID != "streamRound" && (r.Role == "client" || r.Role == "reader"):
				if status == http.StatusUnauthorized || status == http.StatusForbidden {
					log.Fatalf("a reader cannot get %s: %s", path, answer)
				}
			default:
				n.expect(c, "http", cmp.Or(commandOf[r.ID], r.ID), status == http.StatusForbidden, answer)
			}
		}
	}
}

// send repeats a frame while the node is without its lease, as a client does.
func (n *node) send(c caller, kind wire.Kind, meta []byte) (denied bool, answer []byte) {
	conn := must(wire.DialCaller(c.net, n.addr, patience))
	defer conn.Close()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	for ; ; time.Sleep(100 * time.Millisecond) {
		h, answer, _, err := conn.Do(ctx, wire.Header{Kind: kind}.WithLevel(state.NewestLevel), meta, nil)
		if must(h, err).Status != wire.StatusBehind {
			return h.Status == wire.StatusDenied || h.Status == wire.StatusInvalid, answer
		}
	}
}

func (n *node) frames(c caller) {
	request := (&wire.IO{Key: uint64(n.disk.Root) << 32, Vid: n.disk.Vid, Gen: n.disk.Gen, Len: 512}).Append(nil)
	for kind := range wire.KindAnswer {
		meta := request
		switch {
		case strings.HasPrefix(kind.String(), "kind "),
			c.name == "reader" && slices.Contains([]wire.Kind{wire.KindPing, wire.KindWho, wire.KindWatch}, kind):
			continue
		case c.name == "reader" && kind == wire.KindPropose:
			n.commands(c)
			continue
		case kind == wire.KindRelay:
			meta = (&wire.Relay{Kind: wire.KindRead, Client: "rita/1", Meta: request}).Append(nil)
		}
		if c.name == "removed node" {
			n.hungUp(c, kind, meta)
			continue
		}
		denied, answer := n.send(c, kind, meta)
		n.expect(c, "wire", kind.String(), denied, answer)
	}
}

// hungUp expects no answer. A node would pass a refused frame on to its guests as an error.
func (n *node) hungUp(c caller, kind wire.Kind, meta []byte) {
	conn := must(wire.DialCaller(c.net, n.addr, patience))
	defer conn.Close()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if h, _, _, err := conn.Do(ctx, wire.Header{Kind: kind}, meta, nil); err == nil || ctx.Err() != nil {
		log.Fatalf("%s, %s: %s, %v", c.name, kind, h.Status, err)
	}
	n.logged(c, `refused a connection.*`+c.reason)
}

// commands proposes every order. Session 1 belongs to somebody else.
func (n *node) commands(c caller) {
	for f := range reflect.TypeFor[state.Command]().Fields() {
		if f.Type.Kind() != reflect.Pointer {
			continue
		}
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		var fields string
		if _, ok := f.Type.Elem().FieldByName("Sess"); ok {
			fields = `"Sess":1`
		} else if name == "closeSess" {
			fields = `"ID":1`
		}
		denied, answer := n.send(c, wire.KindPropose, fmt.Appendf([]byte{state.NewestLevel}, "{%q:{%s}}", name, fields))
		n.expect(c, "wire", strings.NewReplacer("openSess", "openWrite", "closeVDI", "snapshot", "groupRollback", "rollback").Replace(name), denied, answer)
	}
}

// raft expects the node to hang up on raft's protocol and on detours, which have no refusals.
func (n *node) raft(c caller) {
	for _, preface := range []string{wire.PrefaceRaft, wire.PrefaceThrough} {
		nc := must(c.net.Dial(n.addr, patience))
		nc.SetDeadline(time.Now().Add(patience))
		must(nc.Write([]byte(preface)))
		if answer, err := io.ReadAll(nc); os.IsTimeout(err) || len(answer) > 0 {
			log.Fatalf("%s: the node goes on with %s: %q", c.name, preface, answer)
		}
		nc.Close()
	}
}

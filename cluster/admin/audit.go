package admin

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/audit"
)

// AuditLog is the answer of /v1/audit.
type AuditLog struct {
	Entries []audit.Entry `json:"entries"`
	Missing []string      `json:"missing,omitempty" description:"the nodes whose entries are missing, and why"`
}

const (
	auditLimitMax = 100_000
	auditWait     = 20 * time.Second // for a node to search its files
)

var auditQuery = []param{
	{"user", "only this user"}, {"vdi", "only VDIs that match this pattern"}, {"kind", "only change, open or refusal"},
	{"since", "only from this time on, in RFC 3339"}, {"limit", "only so many of the newest; 1000 if it is left out"},
	{"self", "1: only this node's entries"},
}

func parseFilter(q url.Values) (f audit.Filter, err error) {
	f = audit.Filter{User: q.Get("user"), VDI: q.Get("vdi"), Kind: audit.Kind(q.Get("kind"))}
	if f.Kind != "" && !slices.Contains(audit.Kinds, f.Kind) {
		return f, refuse(fs.ErrInvalid, "%.40q is no kind: use change, open or refusal", f.Kind)
	}
	if f.Limit, err = strconv.Atoi(cmp.Or(q.Get("limit"), "1000")); err != nil || f.Limit < 1 || f.Limit > auditLimitMax {
		return f, refuse(fs.ErrInvalid, "%.40q is no limit: use 1 to %d", q.Get("limit"), auditLimitMax)
	}
	if since := q.Get("since"); since != "" && f.Since.UnmarshalText([]byte(since)) != nil {
		return f, refuse(fs.ErrInvalid, "%.40q is no time: write it as 2026-12-24T18:00:00Z", since)
	}
	return f, nil
}

func (s *Server) getAudit(_ http.ResponseWriter, r *http.Request) (any, error) {
	if visitOf(r.Context()) == nil {
		return nil, errNotSecure
	}
	f, err := parseFilter(r.URL.Query())
	if err != nil {
		return nil, err
	}
	own, err := s.gate.Audit.Read(f)
	all := AuditLog{Entries: append([]audit.Entry{}, own...)}
	if err != nil || r.URL.Query().Get("self") != "" {
		return all, err
	}
	var mu sync.Mutex
	each(nodesOf(s.node.Map()), func(_ int, n *Node) {
		if n.UUID == s.node.UUID() {
			return
		}
		ctx, cancel := context.WithTimeout(r.Context(), auditWait)
		defer cancel()
		part, err := s.peer(n.addr()).audit(ctx, f, "1")
		mu.Lock()
		defer mu.Unlock()
		if all.Entries = f.Newest(append(all.Entries, part.Entries...)); err != nil {
			all.Missing = append(all.Missing, fmt.Sprintf("%s: %v", n.addr(), err))
		}
	})
	return all, nil
}

// Audit asks for the audit log of all nodes. The filter needs a limit.
func (c *Client) Audit(ctx context.Context, f audit.Filter) (AuditLog, error) {
	return c.audit(ctx, f, "")
}

func (c *Client) audit(ctx context.Context, f audit.Filter, self string) (AuditLog, error) {
	q := url.Values{"user": {f.User}, "vdi": {f.VDI}, "kind": {string(f.Kind)}, "since": {f.Since.Format(time.RFC3339Nano)},
		"limit": {strconv.Itoa(f.Limit)}, "self": {self}}
	var l AuditLog
	return l, c.ask(ctx, http.MethodGet, "/v1/audit?"+q.Encode(), nil, &l)
}

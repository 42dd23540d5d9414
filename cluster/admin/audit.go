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
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/monitor"
)

const (
	auditLimitMax = 100_000
	auditWait     = 20 * time.Second // for a node to search its files
)

var auditQuery = []param{
	{"user", "only this user"}, {"vdi", "only VDIs that match this pattern"}, {"kind", "only change, open or refusal"},
	{"since", "only entries since this time, in RFC 3339"}, {"limit", "the maximum number of entries, the newest; default 1000"},
	{"self", "1: only this node's entries"},
}

func parseFilter(q url.Values) (f audit.Filter, err error) {
	f = audit.Filter{User: q.Get("user"), VDI: q.Get("vdi"), Kind: audit.Kind(q.Get("kind"))}
	if f.Kind != "" && !slices.Contains(audit.Kinds, f.Kind) {
		return f, refuse(fs.ErrInvalid, "invalid kind %.40q: use change, open or refusal", f.Kind)
	}
	if f.Limit, err = strconv.Atoi(cmp.Or(q.Get("limit"), "1000")); err != nil || f.Limit < 1 || f.Limit > auditLimitMax {
		return f, refuse(fs.ErrInvalid, "invalid limit %.40q: use 1 to %d", q.Get("limit"), auditLimitMax)
	}
	if since := q.Get("since"); since != "" && f.Since.UnmarshalText([]byte(since)) != nil {
		return f, refuse(fs.ErrInvalid, "invalid time %.40q: use the form 2026-12-24T18:00:00Z", since)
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
	own, damage := s.gate.Audit.Read(f)
	all := manage.AuditLog{Entries: append([]audit.Entry{}, own...), Missing: damage}
	if r.URL.Query().Get("self") != "" {
		return all, nil
	}
	if err := s.caughtUp(r.Context()); err != nil {
		all.Missing = append(all.Missing, fmt.Sprintf("the other nodes: %v", err))
	}
	var mu sync.Mutex
	monitor.Each(monitor.NodesOf(s.node.Map()), func(_ int, n *manage.Node) {
		if n.UUID == s.node.UUID() {
			return
		}
		ctx, cancel := context.WithTimeout(r.Context(), auditWait)
		defer cancel()
		part, err := s.peer(n.Addr()).OwnAudit(ctx, f)
		mu.Lock()
		defer mu.Unlock()
		all.Missing = append(all.Missing, part.Missing...)
		if all.Entries = f.Newest(append(all.Entries, part.Entries...)); err != nil {
			all.Missing = append(all.Missing, fmt.Sprintf("%s: %v", n.Addr(), err))
		}
	})
	return all, nil
}

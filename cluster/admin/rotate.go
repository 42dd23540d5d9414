package admin

import (
	"bytes"
	"cmp"
	"context"
	"io/fs"
	"net/http"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
)

// rotateWait covers both steps of a rotation, and an election between them.
const rotateWait = 90 * time.Second

func (s *Server) rotateRoute() route {
	return route{pattern: "POST /v1/security/rotate", id: "rotateAuthority", need: access.Administrator, strict: true,
		answer: s.postRotate, in: manage.RotateRequest{}, out: manage.Security{},
		summary: "Replace the certificate authority, or continue an interrupted rotation",
		query:   []param{{"force", "1: continue where the answer would be the code unconfirmed"}}}
}

func (s *Server) postRotate(w http.ResponseWriter, r *http.Request) (any, error) {
	var q manage.RotateRequest
	var flags struct {
		Force bool `query:"force"`
	}
	if r.ContentLength != 0 {
		if err := body(w, r, &q); err != nil {
			return nil, err
		}
	}
	ctx, cancel := context.WithTimeoutCause(r.Context(), rotateWait, manage.ErrNoAnswer)
	defer cancel()
	if err := bind(r, &flags); err != nil {
		return nil, err
	}
	if err := s.mayChangeSecure(ctx); err != nil {
		return nil, err
	}
	if q.Prepare {
		note(ctx, "prepare")
	} else if !flags.Force {
		note(ctx, "preview")
		return nil, s.previewRotation(ctx, q)
	}
	if err := s.can.Trust.Rotate(ctx, q.Authority, q.Prepare); err != nil {
		return nil, err
	}
	bundle := trust.Bundle(s.can.Trust.Trust())
	note(ctx, map[bool]string{true: "prepare "}[q.Prepare]+"authority="+bundle[len(bundle)-1])
	return s.fullSecurity(ctx), nil
}

// mayChangeSecure is mayChangeTrust for a change that needs a secure cluster.
func (s *Server) mayChangeSecure(ctx context.Context) error {
	if err := s.mayChangeTrust(ctx); err != nil {
		return err
	}
	if s.can.Trust.Trust() == nil {
		return manage.Refuse(fs.ErrInvalid, manage.NotSecure, "this cluster is not secure")
	}
	return nil
}

// previewRotation is the question that the caller has to confirm.
func (s *Server) previewRotation(ctx context.Context, q manage.RotateRequest) error {
	t, next := s.can.Trust.Trust(), ""
	if t.Prepared() && (q.Authority == nil || bytes.Equal(q.Authority.Cert, t.Next.To)) {
		next = trust.Bundle(t)[1]
	}
	var holders []string
	for _, r := range renewals(s.node.Map(), s.can.Trust.Reports(ctx), []string{next}) {
		if !r.Works {
			holders = append(holders, r.Holder())
		}
	}
	const text = "The certificate authority will be replaced. Nodes and tokens follow automatically. " +
		"NBD clients that only an access file admits are disconnected if the old authority has signed their certificates: " +
		"renew those first, or import them with `sheep access token import`. " +
		"QEMU, curl and browsers cannot connect again until they have the new authority's certificate."
	if holders = union(holders, nil); len(holders) > 0 {
		return manage.Refuse(manage.ErrUnconfirmed, manage.OutdatesCertificates, text+" That affects %s.", health.Some(holders))
	}
	return manage.Refuse(manage.ErrUnconfirmed, "", text)
}

// renewals lists the directories of certificates that lack the last authority of bundle, or have
// one that is not in bundle. It knows the directories that the cluster has recorded, and those of
// the nodes' current NBD clients.
func renewals(m *state.Map, reports []trust.Report, bundle []string) (list []manage.Renewal) {
	add := func(c state.Issued, vdis ...string) {
		works := slices.Contains(c.Trusts, bundle[len(bundle)-1])
		if works && !slices.ContainsFunc(c.Trusts, func(a string) bool { return !slices.Contains(bundle, a) }) {
			return
		}
		i := slices.IndexFunc(list, func(r manage.Renewal) bool { return r.User == c.User && r.Token == c.Token && r.Hosts == c.Hosts })
		if i < 0 {
			i, list = len(list), append(list, manage.Renewal{User: c.User, Token: c.Token, Hosts: c.Hosts, Works: true})
		}
		list[i].Works, list[i].VDIs = list[i].Works && works, union(list[i].VDIs, vdis)
	}
	if m.Trust != nil {
		for _, c := range m.Trust.Issued {
			if m.StillValid(c, time.Now()) {
				add(c)
			}
		}
	}
	for _, r := range reports {
		for _, c := range r.Clients {
			if c.User != "" {
				add(state.Issued{User: c.User, Token: c.Token, Trusts: c.Trusts}, c.VDI)
			}
		}
	}
	slices.SortFunc(list, func(a, b manage.Renewal) int {
		return cmp.Or(cmp.Compare(a.Hosts, b.Hosts), cmp.Compare(a.User, b.User), cmp.Compare(a.Token, b.Token))
	})
	return list
}

// union adds to a what only b has.
func union(a, b []string) []string {
	all := slices.Concat(a, b)
	slices.Sort(all)
	return slices.Compact(all)
}

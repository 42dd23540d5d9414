package admin

import (
	"cmp"
	"context"
	"encoding/pem"
	"io/fs"
	"net/http"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
)

// JoinTokenLifeMax is the longest life of a join token.
const JoinTokenLifeMax = 365 * 24 * time.Hour

func (s *Server) trustRoutes() []route {
	return []route{
		{pattern: "GET /v1/security", id: "getSecurity", need: access.Reader, answer: s.getSecurity, out: manage.Security{},
			summary: "The cluster's TLS step, its certificate authority, and each node's certificate"},
		{pattern: "POST /v1/security", id: "setSecurity", need: access.Administrator, answer: withBody(proposeWait, s.postSecurity), in: manage.SecurityRequest{}, out: manage.Security{},
			summary: "Take the next step to secure an open cluster, or open or close NBD on loopback"},
		s.rotateRoute(),
		{pattern: "GET /v1/join-tokens", id: "listJoinTokens", need: access.Administrator, answer: s.getJoinTokens, out: []manage.JoinToken{},
			summary: "The valid join tokens, without their secrets"},
		{pattern: "POST /v1/join-tokens", id: "createJoinToken", need: access.Administrator, answer: withBody(proposeWait, s.postJoinToken), in: manage.JoinTokenRequest{}, out: manage.JoinToken{},
			summary: "Create a token with which nodes join"},
		{pattern: "DELETE /v1/join-tokens/{id}", id: "deleteJoinToken", need: access.Administrator, answer: s.deleteJoinToken, out: manage.Done{},
			summary: "Revoke a join token"},
		{pattern: "POST /v1/join", id: "join", need: access.Administrator, answer: withBody(proposeWait, s.postJoin), in: manage.JoinRequest{}, out: manage.Done{},
			summary: "Add this unformatted node to the cluster that issued a token"},
	}
}

var errNotSecurable = refuse(fs.ErrInvalid, "this node cannot belong to a secure cluster")

// mayChangeTrust returns nil if the node can change the cluster's security, and has the newest map.
func (s *Server) mayChangeTrust(ctx context.Context) error {
	if s.can.Trust == nil {
		return errNotSecurable
	}
	if s.node.Cluster() == "" {
		return s.errNoMap()
	}
	_, err := s.newest(ctx)
	return err
}

// Security is the cluster's step as this node knows it.
func (s *Server) Security() *manage.Security { return s.monitor.Security() }

func (s *Server) getSecurity(_ http.ResponseWriter, r *http.Request) (any, error) {
	return s.fullSecurity(r.Context()), nil
}

// fullSecurity is Security with the authority's certificate and the answers of all nodes.
func (s *Server) fullSecurity(ctx context.Context) *manage.Security {
	if s.can.Trust == nil || s.can.Trust.Trust() == nil {
		return s.Security()
	}
	t, reports := s.can.Trust.Trust(), s.can.Trust.Reports(ctx)
	sec := s.monitor.Security(reports...)
	sec.Authority = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: t.Authority}))
	if t.Next != nil {
		sec.Authority += string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: t.Next.To}))
	}
	for _, r := range reports {
		sec.Nodes = append(sec.Nodes, manage.NodeSecurity{Addr: r.Addr, Key: r.Key, Until: r.Until, Plain: r.Plain, Fault: r.Fault,
			Authority: r.Authority, APIUntil: r.APIUntil})
	}
	if below(ctx, access.Operator) == nil { // the others may not see the users
		sec.Renew = renewals(s.node.Map(), reports, trust.Bundle(t))
	}
	return sec
}

func (s *Server) postSecurity(ctx context.Context, q manage.SecurityRequest) (any, error) {
	if err := s.mayChangeTrust(ctx); err != nil {
		return nil, err
	}
	if q.Loopback != "" {
		return s.setLoopback(ctx, q)
	}
	note(ctx, q.Step)
	step, ok := state.ParseSecurity(q.Step)
	if !ok {
		return nil, refuse(fs.ErrInvalid, "invalid step %.20q: use accept, prefer or require", q.Step)
	}
	err := s.can.Trust.Step(ctx, step, q.Authority, q.Force)
	return s.Security(), err
}

func (s *Server) setLoopback(ctx context.Context, q manage.SecurityRequest) (any, error) {
	to := state.Loopback(q.Loopback)
	if to != state.LoopbackOpen && to != state.LoopbackClosed || q.Step != "" || q.Authority != nil {
		return nil, refuse(fs.ErrInvalid, "the field loopback takes open or closed, and goes with no step and no authority")
	}
	note(ctx, "loopback="+q.Loopback)
	if err := s.mayChangeSecure(ctx); err != nil {
		return nil, err
	}
	if err := s.can.Trust.SetLoopback(ctx, to == state.LoopbackOpen, q.Force); err != nil {
		return nil, err
	}
	s.spread(ctx, s.can.Trust.Trust().Index)
	return s.Security(), nil
}

func (s *Server) getJoinTokens(_ http.ResponseWriter, r *http.Request) (any, error) {
	list := []manage.JoinToken{}
	m, err := s.newest(r.Context())
	if err != nil || m.Trust == nil {
		return list, err
	}
	for _, t := range m.Trust.Tokens {
		if t.Uses > 0 && time.Now().Before(t.Until) {
			list = append(list, manage.JoinToken{ID: t.ID, Until: t.Until, Uses: t.Uses})
		}
	}
	return list, nil
}

func (s *Server) postJoinToken(ctx context.Context, q manage.JoinTokenRequest) (any, error) {
	if err := s.mayChangeTrust(ctx); err != nil {
		return nil, err
	}
	if q.Uses < 0 || q.Seconds < 0 || q.Seconds > int64(JoinTokenLifeMax.Seconds()) {
		return nil, refuse(fs.ErrInvalid, "a join token needs at least one use, and is valid for a year at most")
	}
	until, uses := time.Now().Add(cmp.Or(time.Duration(q.Seconds)*time.Second, time.Hour)), cmp.Or(q.Uses, 1)
	token, err := s.can.Trust.CreateToken(ctx, until, uses)
	if err != nil {
		return nil, err
	}
	return manage.JoinToken{ID: token.ID, Until: until, Uses: uses, Token: token.Text()}, nil
}

func (s *Server) deleteJoinToken(_ http.ResponseWriter, r *http.Request) (any, error) {
	ctx, cancel := context.WithTimeoutCause(r.Context(), proposeWait, manage.ErrNoAnswer)
	defer cancel()
	if err := s.mayChangeTrust(ctx); err != nil {
		return nil, err
	}
	return manage.Done{OK: true}, s.can.Trust.DeleteToken(ctx, r.PathValue("id"))
}

func (s *Server) postJoin(ctx context.Context, q manage.JoinRequest) (any, error) {
	token, err := trust.ParseToken(q.Token)
	if err != nil {
		return nil, err
	}
	if s.can.Join == nil {
		return nil, errNotSecurable
	}
	if err := s.can.Join(ctx, token); err != nil {
		return nil, err
	}
	for m := s.node.Map(); !inService(m, s.node.UUID()); m = s.node.Map() {
		if s.node.Wait(ctx, m.Index+1) != nil {
			return nil, refuse(manage.ErrNoAnswer, "this node is admitted but not in service yet, and keeps trying: check that the nodes can reach each other's ports, including gossip's")
		}
	}
	return manage.Done{OK: true}, nil
}

func inService(m *state.Map, uuid string) bool {
	n := m.NodeByUUID(uuid)
	return n != nil && n.Up
}

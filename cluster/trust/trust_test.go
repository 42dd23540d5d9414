package trust

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/pki"
)

const http = "GET "

func settle() { time.Sleep(5 * upkeepPeriod) }

func says(t *testing.T, got any, want string) {
	t.Helper()
	if text := fmt.Sprint(got); !strings.Contains(text, want) || want == "" && text != "" {
		t.Errorf("got %q, want %q", text, want)
	}
}

func signed(a *pki.Authority, template *x509.Certificate) *tls.Certificate {
	key := must(pki.NewKey())
	return &tls.Certificate{Certificate: [][]byte{must(a.Sign(template, key.Public()))}, PrivateKey: key}
}

func TestBadCertificatesAreRefusedInWordsAndLoggedOnce(t *testing.T) {
	simulated(t, func(t *testing.T, r *rig, a *testNode) {
		b := r.join("b", a)
		says(t, a.sees(b, wire.PrefaceRaft), "node b")
		b.stop()
		r.remove(b)
		kept := b.held.Load() // what the removed node still has
		valid := func(d time.Duration) *x509.Certificate { return pki.Template("a", d, x509.ExtKeyUsageClientAuth) }
		for i, c := range []struct {
			cert *tls.Certificate
			want string
		}{
			{signed(kept.authority, valid(-time.Second)), "has expired"},
			{signed(must(must(newAuthorityPair()).open()), valid(year)), "foreign authority"},
			{must(selfSigned("a", a.held.Load().key)), "self-signed"},
			{kept.cert, "removed node"},
			{signed(kept.authority, withRole(valid(year), roleNode, "b:7000")), "belongs to no node"},
			{signed(kept.authority, withRole(valid(year), roleLocal, "00")), "belongs to no node"},
			{signed(kept.authority, pki.Template("a", year, x509.ExtKeyUsageServerAuth)), "not meant for a client"},
		} {
			before := r.logged(c.want)
			d := NewDialer(DialerConfig{Authority: a.Authority(), Certificate: c.cert, Net: r.net(fmt.Sprint("host", i))})
			says(t, a.sees(d, http), c.want)
			says(t, a.sees(d, wire.PrefaceRaft), "")
			if lines := r.logged(c.want) - before; lines != 1 {
				t.Errorf("%s: %d lines in the log", c.want, lines)
			}
		}
	})
}

func TestRaftAndDetoursAreForNodesAlone(t *testing.T) {
	simulated(t, func(t *testing.T, r *rig, a *testNode) {
		cfg := DialerConfig{AuthorityHash: Fingerprint(a.Authority().PublicKey), Net: r.net("x")}
		anonymous := NewDialer(cfg)
		cfg.Certificate = signed(a.held.Load().authority, pki.Template("alice", year, x509.ExtKeyUsageClientAuth))
		for from, name := range map[wire.Network]string{cfg.Net: "nobody", anonymous: "nobody", NewDialer(cfg): "alice"} {
			says(t, a.sees(from, http), name)
			says(t, a.sees(from, wire.PrefaceRaft), "")
			says(t, a.sees(from, wire.PrefaceThrough), "")
		}
		for op, want := range map[string]string{opFetch: "no node", opStatus: "no node", opLocal: "only root", opJoin: "no such", "x": "unknown request"} {
			_, err := must(openExchange(t.Context(), cfg.Net, a.cfg.Addr, "a", must(pki.NewKey()), askTimeout)).ask(request{Op: op})
			says(t, err, want)
		}
		cfg.AuthorityHash = "another"
		says(t, a.sees(NewDialer(cfg), http), "foreign authority")
	})
}

func TestTokens(t *testing.T) {
	simulated(t, func(t *testing.T, r *rig, a *testNode) {
		b, c := r.blank("b"), r.blank("c")
		refused := func(token Token, want string) {
			t.Helper()
			_, err := c.Join(t.Context(), token)
			if says(t, err, want); !errors.Is(err, state.ErrWrong) || c.Trust() != nil {
				t.Errorf("%v is no final refusal", err)
			}
		}
		used, deleted, late, wrong := a.token(), a.token(), a.token(), a.token()
		for range 2 { // the first answer may be lost
			must(b.Join(t.Context(), must(ParseToken(used.Text()))))
		}
		refused(used, "used up")
		must(0, a.DeleteToken(t.Context(), deleted.ID))
		refused(deleted, "no such join token")
		wrong.secret[0]++
		refused(wrong, "is wrong")
		time.Sleep(2 * time.Minute)
		refused(late, "has expired")

		b.stop()
		time.Sleep(waitingMax)
		says(t, a.sees(b, http), "removed node") // it never registered
	})
}

func TestANewcomerDoesNotJoinWhoLacksTheToken(t *testing.T) {
	simulated(t, func(t *testing.T, r *rig, a *testNode) {
		l := must(r.net("x").Listen("x:7000"))
		defer l.Close()
		go func() { // it has a node's certificate, and repeats the newcomer's proof
			c := wire.TLSServer(must(l.Accept()), must(a.serverConfig(exchangeProtocol)))
			defer c.Close()
			var q request
			json.NewDecoder(c).Decode(&q)
			json.NewEncoder(c).Encode(answer{Proof: q.Proof, Trust: a.Trust()})
		}()
		token := a.token()
		token.Addr = "x:7000"
		_, err := r.blank("b").Join(t.Context(), token)
		says(t, err, "not the cluster that issued the token")
	})
}

func TestRemovalEndsConnectionsTokensAndTheGossipKey(t *testing.T) {
	simulated(t, func(t *testing.T, r *rig, a *testNode) {
		b, c := r.join("b", a), r.join("c", a)
		settle()
		old, token := c.gossipKey(), a.token()
		nc := must(c.Dial(a.cfg.Addr, time.Second))
		io.WriteString(nc, wire.PrefaceFrames)
		must(a.frames.Accept())
		r.locked(func() { c.cutOff = true })
		r.remove(c)
		nc.SetDeadline(time.Now().Add(2 * farewell))
		_, err := nc.Read(make([]byte, 1))
		says(t, err, "EOF")
		says(t, c.sees(a, wire.PrefaceRaft), "removed node")
		client := NewDialer(DialerConfig{Authority: a.Authority(), Net: r.net("x")})
		client.Follow(a.Map())
		says(t, c.sees(client, http), "removed node")
		says(t, <-c.ended, "was removed")
		settle()
		if a.gossipKey() == old || a.gossipKey() != b.gossipKey() || c.gossipKey() != old {
			t.Error("the nodes that stay do not share a new gossip key")
		}
		_, err = r.blank("d").Join(t.Context(), token)
		says(t, err, "no such join token")
	})
}

func TestANodeThatWasAwayTrustsNodesThatJoinedSince(t *testing.T) {
	simulated(t, func(t *testing.T, r *rig, a *testNode) {
		b, c := r.join("b", a), r.join("c", a)
		settle()
		b.stop()
		r.locked(func() { b.cutOff = true })
		d := r.join("d", a)
		c.stop()
		r.remove(c)
		settle()
		a.stop()
		b.start("b:7000")
		says(t, b.sees(d, wire.PrefaceRaft), "")
		settle()
		says(t, b.sees(d, wire.PrefaceRaft), "node d")
		says(t, b.sees(c, http), "removed node")
		if b.gossipKey() != d.gossipKey() {
			t.Error("it has not got the gossip key")
		}
	})
}

func TestARemovedNodeCannotHandOutAList(t *testing.T) {
	simulated(t, func(t *testing.T, r *rig, a *testNode) {
		b := r.join("b", a)
		forged := *b.Trust()
		forged.Index += 1000
		must(0, b.change(func(r *record) { r.Trust = &forged }))
		r.locked(func() { r.leader = "nobody" }) // so the old secret stays
		r.remove(b)
		says(t, a.fetch(t.Context(), b.cfg.Addr), "response is invalid")
		says(t, a.sees(b, http), "removed node")
	})
}

func TestCertificatesAndTheGossipKeyAreRenewed(t *testing.T) {
	simulated(t, func(t *testing.T, r *rig, a *testNode) {
		b := r.join("b", a)
		settle()
		old := a.gossipKey()
		a.stop()
		b.stop()
		time.Sleep(nodeLife * 3 / 5)
		must(0, a.upkeep(t.Context())) // one round of a node that runs
		if time.Until(a.NotAfter()) < nodeLife-time.Minute {
			t.Errorf("the certificate still expires at %v", a.NotAfter())
		}
		time.Sleep(nodeLife)
		a.start("a:7000")
		says(t, a.sees(b, http), "has expired")
		b.start("b:7000")
		says(t, a.sees(b, wire.PrefaceRaft), "node b")
		settle()
		if a.gossipKey() == old || a.gossipKey() != b.gossipKey() {
			t.Error("the nodes do not share a new gossip key")
		}
	})
}

func TestTheClusterOutlivesItsFounderAndALostSecret(t *testing.T) {
	simulated(t, func(t *testing.T, r *rig, a *testNode) {
		b := r.join("b", a)
		a.stop()
		r.locked(func() { r.leader = "b" })
		r.agree(&state.Command{Trust: &state.TrustChange{Secret: "lost with its maker"}})
		says(t, b.sees(r.join("c", b), wire.PrefaceRaft), "node c")
		h, agreed := b.held.Load(), must(state.EncodeMap(b.Map()))
		for _, s := range append([]secret{h.Key, h.AuthorityKey}, h.Secrets...) {
			if bytes.Contains(agreed, base64.StdEncoding.AppendEncode(nil, s)) {
				t.Error("the agreed state holds a secret")
			}
		}
	})
}

func onLoopback(t *testing.T) *testNode {
	return (&rig{t: t, net: func(string) wire.Network { return wire.TCP{} }}).found("127.0.0.1:0")
}

func TestTheDaemonsUserNeedsNoCredentials(t *testing.T) {
	a, d := onLoopback(t), NewDialer(DialerConfig{})
	says(t, a.sees(d, http), "root on node a")
	says(t, a.sees(d, wire.PrefaceRaft), "")
	cert := must(x509.ParseCertificate(d.local.Certificate[0]))
	removed := *a.Trust()
	removed.Keys = []state.NodeKey{{UUID: "a", Key: a.ownKey().Key, Removed: true}}
	says(t, judge(&removed, cert).Fault, "removed node")

	// A relay has the user's socket, but claims no key.
	_, err := must(openExchange(t.Context(), wire.TCP{}, a.cfg.Addr, "x", must(pki.NewKey()), time.Minute)).ask(request{Op: opLocal})
	says(t, err, "only root")
}

func TestRootGetsACertificateFromTheMachinesNextNode(t *testing.T) {
	a, d := onLoopback(t), NewDialer(DialerConfig{})
	b := (&testNode{r: a.r, name: "b", cutOff: true}).start("127.0.0.1:0")
	must(b.Join(t.Context(), a.token()))
	says(t, b.sees(d, http), "root on node b")
	b.stop()
	a.r.agree(&state.Command{Trust: &state.TrustChange{Expel: "b"}})
	d.Follow(a.Map())
	says(t, a.sees(d, http), "root on node a")
}

func TestAClosedSocketIsNobodys(t *testing.T) {
	l := must(wire.TCP{}.Listen("127.0.0.1:0"))
	defer l.Close()
	client := must(wire.TCP{}.Dial(l.Addr().String(), time.Minute))
	nc := must(l.Accept())
	defer nc.Close()
	says(t, privileged(nc), "true")
	says(t, KernelNamesOwners(l.Addr().String()), "true")
	client.Close()
	says(t, privileged(nc), "false")
}

// collector passes on the data of frames.
type collector chan []byte

func (c collector) Frame(_ *wire.Conn, f *wire.Frame, _ *wire.Batch) { c <- bytes.Clone(f.Data) }
func (c collector) Closed(*wire.Conn, error)                         { close(c) }

// Bursts fill the socket, so that inline writes and the writer goroutine take turns.
func TestFramesOfEverySizePassThroughTLS(t *testing.T) {
	a, got := onLoopback(t), make(collector)
	out := must(wire.DialFrames(a, a.cfg.Addr, time.Minute, make(collector)))
	out.Start()
	wire.NewConn(must(a.frames.Accept()), got).Start()
	data, random := make([]byte, 2<<20), rand.New(rand.NewPCG(1, 2))
	rand.NewChaCha8([32]byte{}).Read(data)
	for round := range 12 {
		var sent [][]byte
		for range 1 + round%3*100 {
			b := data[random.IntN(1<<20):][:random.IntN(1<<random.IntN(21))]
			sent = append(sent, b)
			if out.Send(&wire.Header{Kind: wire.KindPing}, nil, b, nil); random.IntN(4) == 0 {
				out.Flush()
			}
		}
		out.Flush()
		for i, b := range sent {
			if !bytes.Equal(<-got, b) {
				t.Fatalf("round %d: frame %d of %d bytes differs", round, i, len(b))
			}
		}
	}
	out.Close(io.EOF)
	if _, more := <-got; more {
		t.Error("a frame arrived that was not sent")
	}
}

func FuzzParseToken(f *testing.F) {
	f.Add("sheep1.0123abcd.0123456789abcdef0123456789abcdef@[::1]:7000\n")
	f.Add("sheep1..@")
	f.Fuzz(func(t *testing.T, text string) {
		if token, err := ParseToken(text); err == nil && token.Text() != strings.TrimSpace(text) {
			t.Errorf("%q became %q", text, token.Text())
		}
	})
}

func FuzzAStrangersRequestGetsNoSecret(f *testing.F) {
	for _, seed := range []string{`{"Op":"fetch"}`, `{"Op":"join","Token":"ID"}`, `{"Op":"join","Token":"ID","Proof":""}`, `{"Op":`, `null`} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		simulated(t, func(t *testing.T, r *rig, a *testNode) {
			x := must(openExchange(t.Context(), r.net("x"), a.cfg.Addr, "a", must(pki.NewKey()), time.Minute))
			defer x.Close()
			io.WriteString(x, strings.ReplaceAll(text, "ID", a.token().ID))
			if b, _ := io.ReadAll(x); len(b) > 0 && !bytes.HasPrefix(b, []byte(`{"Error"`)) {
				t.Errorf("the answer is %s", b)
			}
		})
	})
}

func FuzzSavedKeys(f *testing.F) {
	for _, seed := range []string{``, `{}`, `{"trust":{}}`, `{"key":"AAAA","locked":true}`} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, saved []byte) {
		if m, err := NewMember(Config{Saved: saved}); err == nil && m.held.Load().Trust != nil && m.held.Load().key == nil {
			t.Error("a member of a secure cluster starts without a key")
		}
	})
}

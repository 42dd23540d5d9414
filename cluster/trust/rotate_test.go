package trust

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"slices"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/internal/pki"
)

func (n *testNode) rotate(prepare bool) {
	must(0, n.Rotate(n.r.t.Context(), nil, prepare))
}

// current reports whether the node's certificate is from the cluster's authority.
func (n *testNode) current() bool {
	h := n.held.Load()
	return h.cert.Leaf.CheckSignatureFrom(authorityOf(n.Map().Trust)) == nil
}

func (n *testNode) goAway() {
	n.stop()
	n.r.locked(func() { n.cutOff = true })
}

func (r *rig) client(hash string) *Dialer {
	return NewDialer(DialerConfig{AuthorityHash: hash, Net: r.net("client")})
}

func TestAfterARotationARemovedNodeImpersonatesNobody(t *testing.T) {
	simulated(t, func(t *testing.T, r *rig, a *testNode) {
		gone := r.join("gone", a)
		settle()
		old, kept := Fingerprint(a.Authority().PublicKey), gone.held.Load()
		gone.goAway()
		r.remove(gone)
		// The removed machine poses as node a, with the keys that it kept.
		forged := signed(kept.authority, withRole(pki.Template("a", year, x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth), roleNode, "a:7000"))
		forged.Certificate = append(forged.Certificate, kept.authority.Cert.Raw)
		l := must(r.net("gone").Listen("gone:7000"))
		defer l.Close()
		go func() {
			for nc, err := l.Accept(); err == nil; nc, err = l.Accept() {
				c := wire.TLSServer(nc, &tls.Config{Certificates: []tls.Certificate{*forged}})
				c.Handshake()
				c.Close()
			}
		}()
		deceives := func(n wire.Network) bool {
			nc, err := n.Dial("gone:7000", time.Minute)
			if err == nil {
				nc.Close()
			}
			return err == nil
		}
		if !deceives(r.client(old)) || a.Trust().Exposed() != 1 {
			t.Fatal("before the rotation, a first connection should be deceived")
		}

		a.rotate(false)
		followed := r.client(old)
		says(t, a.sees(followed, http), "nobody")
		for name, n := range map[string]wire.Network{"a new token": r.client(Fingerprint(a.Authority().PublicKey)), "an old token": followed, "a node": a} {
			if deceives(n) {
				t.Errorf("%s is deceived", name)
			}
		}
		poser := NewDialer(DialerConfig{Authority: a.Authority(), Certificate: forged, Net: r.net("gone")})
		says(t, a.sees(poser, http), "belongs to no node")
		says(t, a.sees(poser, wire.PrefaceRaft), "")
		alice := signed(kept.authority, pki.Template("alice", year, x509.ExtKeyUsageClientAuth))
		if id := judge(a.Trust(), must(x509.ParseCertificate(alice.Certificate[0]))); !id.Retired {
			t.Errorf("the old authority still vouches for names: %+v", id)
		}
		if a.Trust().Exposed() != 0 || bytes.Equal(a.held.Load().AuthorityKey, kept.AuthorityKey) {
			t.Error("the old key is still in use")
		}
	})
}

func TestOnlyAnEndorsementLeadsToTheNextAuthority(t *testing.T) {
	simulated(t, func(t *testing.T, r *rig, a *testNode) {
		first := a.held.Load().authority
		hash := Fingerprint(first.Cert.PublicKey)
		a.rotate(false)
		second := a.Authority()
		a.rotate(false)
		if got := latest(hash, a.Trust().Rotations); !a.Authority().Equal(got) {
			t.Fatalf("two rotations lead to %v", got)
		}
		evil := must(must(newAuthorityPair()).open())
		endorse := func(by *pki.Authority, key any) []byte {
			return must(by.Sign(withRole(pki.Template("x", year), roleSuccessor, ""), key))
		}
		for name, endorsement := range map[string][]byte{
			"a user's certificate":  must(first.Sign(pki.Template("eve", year, x509.ExtKeyUsageClientAuth), evil.Cert.PublicKey)),
			"its own signature":     endorse(evil, evil.Cert.PublicKey),
			"another's endorsement": a.Trust().Rotations[0].Endorsement,
		} {
			if latest(hash, []state.Rotation{{From: first.Cert.Raw, To: evil.Cert.Raw, Endorsement: endorsement}}) != nil {
				t.Errorf("%s counts as an endorsement", name)
			}
		}
		fork := []state.Rotation{{From: first.Cert.Raw, To: evil.Cert.Raw, Endorsement: endorse(first, evil.Cert.PublicKey)}}
		if latest(Fingerprint(second.PublicKey), slices.Concat(a.Trust().Rotations[:1], fork)) != nil {
			t.Error("a former authority still endorses")
		}
	})
}

func TestANodeRemovedDuringARotationNeverHasTheNewKey(t *testing.T) {
	simulated(t, func(t *testing.T, r *rig, a *testNode) {
		b := r.join("b", a)
		a.rotate(true)
		settle()
		known := b.held.Load().next.Cert
		b.goAway()
		r.remove(b)
		says(t, a.propose(t.Context(), state.TrustChange{Switch: &state.AuthoritySwitch{To: known.Raw}}), "removed during the rotation")
		says(t, a.Rotate(t.Context(), must(PairOf(b.held.Load().next)), false), "used this authority's key before")
		if a.rotate(false); a.Authority().Equal(known) || a.Trust().Exposed() != 0 {
			t.Error("the cluster has switched to a key that a removed node has")
		}
	})
}

func TestARotationContinuesOnAnotherNode(t *testing.T) {
	simulated(t, func(t *testing.T, r *rig, a *testNode) {
		b := r.join("b", a)
		a.rotate(true)
		settle()
		next := a.Trust().Next.To
		a.goAway()
		r.locked(func() { r.leader = "b" })
		if b.rotate(false); !bytes.Equal(b.Trust().Authority, next) || len(b.Trust().Rotations) != 1 || !b.current() {
			t.Error("b has not switched to the prepared authority")
		}
	})
}

func TestANodeWithoutTheNewKeyKeepsServingAndCanRotateAgain(t *testing.T) {
	for _, prepare := range []bool{true, false} {
		simulated(t, func(t *testing.T, r *rig, a *testNode) {
			b := r.join("b", a)
			settle()
			old := Fingerprint(a.Authority().PublicKey)
			b.goAway()
			a.rotate(prepare)
			a.goAway() // and the key with it
			r.locked(func() { b.cutOff, r.leader = false, "b" })
			b.start("b:7000")
			settle()
			says(t, b.sees(r.client(old), http), "nobody")
			if b.rotate(false); !b.current() || b.lacks() {
				t.Error("b has no certificate of the new authority")
			}
			says(t, b.sees(r.client(old), http), "nobody")
		})
	}
}

func TestANodeThatMissedRotationsCatchesUp(t *testing.T) {
	simulated(t, func(t *testing.T, r *rig, a *testNode) {
		b := r.join("b", a)
		settle()
		b.goAway()
		a.rotate(false)
		a.rotate(false)
		c := r.join("c", a)
		a.stop()
		b.start("b:7000") // it knows neither c nor its authority
		says(t, c.sees(r.client(Fingerprint(c.Authority().PublicKey)), http), "nobody")
		says(t, b.sees(c, wire.PrefaceRaft), "")
		settle()
		says(t, b.sees(c, wire.PrefaceRaft), "node c")
		if !b.current() {
			t.Error("b still shows its old certificate")
		}
	})
}

func TestAFormerKeyIsKeptUntilTheMapShowsTheSwitch(t *testing.T) {
	for _, rescue := range []bool{true, false} {
		simulated(t, func(t *testing.T, r *rig, a *testNode) {
			b := r.join("b", a)
			settle()
			logged, old := *b.Map(), b.held.Load().AuthorityKey
			b.goAway()
			a.rotate(false)
			b.start("b:7000") // it reaches a, but raft does not reach it
			if settle(); !b.current() {
				t.Fatal("b has not fetched the new key")
			}
			a.goAway()
			b.stop()
			r.locked(func() {
				if b.cutOff, r.leader = false, "b"; rescue { // b's log, with a higher index
					list := *logged.Trust
					logged.Index = r.m.Index + 1
					list.Index, logged.Trust = logged.Index, &list
					r.m = &logged
				}
			})
			b.start("b:7000")
			settle()
			if b.lacks() || !b.current() {
				t.Fatalf("rescue %v: b has no certificate of the agreed authority", rescue)
			}
			if h := b.held.Load(); len(h.FormerKeys) > 0 || bytes.Equal(h.AuthorityKey, old) != rescue {
				t.Errorf("rescue %v: b keeps a key that it does not need", rescue)
			}
		})
	}
}

func TestAbandonedAndForgottenAuthoritiesAreRetired(t *testing.T) {
	simulated(t, func(t *testing.T, r *rig, a *testNode) {
		before, adopted := a.Trust(), must(newAuthorityPair())
		cert := must(adopted.open()).Cert
		b := r.join("b", a)
		must(0, a.Rotate(t.Context(), adopted, true))
		if Retired(before, cert) || Retired(a.Trust(), cert) {
			t.Error("a foreign or a prepared authority is retired")
		}
		b.goAway()
		r.remove(b)
		if a.rotate(false); !Retired(a.Trust(), cert) || Retired(a.Trust(), a.Authority()) {
			t.Error("the abandoned authority should be retired, and the current one not")
		}
		says(t, a.Rotate(t.Context(), adopted, false), "used this authority's key before")
		if !Retired(before, a.Authority()) {
			t.Error("after a rescue, the authority of a lost rotation is foreign")
		}
	})
}

func TestCertificatesInMemoryOutliveARotation(t *testing.T) {
	simulated(t, func(t *testing.T, r *rig, a *testNode) {
		key := must(pki.NewKey())
		with := func(der []byte) *Dialer {
			return NewDialer(DialerConfig{Authority: a.Authority(), Net: r.net("x"), Certificate: &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}})
		}
		user, root := with(must(a.SignClient("alice", key.Public(), year))), with(must(a.SignLocal(key.Public())))
		watchdog := must(a.Credentials().Over(r.net("x")))
		a.rotate(false)
		says(t, a.sees(user, http), "alice")
		says(t, a.sees(root, http), "root on node a")
		says(t, a.sees(watchdog, http), "node a")
	})
}

func TestANewAuthorityIsValidWheneverTheOldOneWas(t *testing.T) {
	simulated(t, func(t *testing.T, r *rig, a *testNode) {
		old := a.Authority()
		time.Sleep(25 * time.Hour) // or this node's clock is ahead
		if a.rotate(false); a.held.Load().cert.Leaf.NotBefore.After(old.NotBefore) {
			t.Error("a node with a slower clock would refuse the new certificate")
		}
	})
}

func TestOnlyHTTPClientsGetTheOperatorsCertificate(t *testing.T) {
	ca := must(must(newAuthorityPair()).open())
	cert := signed(ca, pki.WithHosts(pki.Template("web", year), []string{"sheep.example"}))
	cert.Leaf = must(x509.ParseCertificate(cert.Certificate[0]))
	m := &Member{cfg: Config{APICertificate: func() *tls.Certificate { return cert }}}
	for name, want := range map[string]bool{"sheep.example": true, "other.example": false, "": false} {
		if got := m.apiCertificate(&tls.ClientHelloInfo{ServerName: name}) != nil; got != want {
			t.Errorf("name %q gets the operator's certificate: %v", name, got)
		}
	}
}

func FuzzRotations(f *testing.F) {
	from, to := must(must(newAuthorityPair()).open()), must(must(newAuthorityPair()).open())
	endorsement := must(from.Sign(withRole(pki.Template("x", year), roleSuccessor, ""), to.Cert.PublicKey))
	f.Add(must(json.Marshal([]state.Rotation{{From: from.Cert.Raw, To: to.Cert.Raw, Endorsement: endorsement}, {}})))
	f.Fuzz(func(t *testing.T, b []byte) {
		var list []state.Rotation
		json.Unmarshal(b, &list)
		if got := latest(Fingerprint(from.Cert.PublicKey), list); got != nil && Fingerprint(got.PublicKey) != Fingerprint(to.Cert.PublicKey) {
			t.Errorf("%s is trusted", got.Subject)
		}
	})
}

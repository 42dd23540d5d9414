package health

import (
	"fmt"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// A node that runs but cannot be used needs something else than a start.

// gossipLag is how long gossip may still list a node that has died.
const gossipLag = 30 * time.Second

// leasesLostMax is how many recent leases a node may have lost, and still count as on its way back.
const leasesLostMax = 2

// Failure is the way in which a request to another node has failed.
type Failure int

const (
	NoFailure      Failure = iota // it answered, or was not asked
	Unreachable                   // no answer came
	Refused                       // it refused for a reason that is not listed here
	OutOfDate                     // a certificate has expired, or is not valid yet
	Untrusted                     // a certificate is not one of this cluster
	WithoutTLS                    // it does not speak TLS
	WithoutCluster                // a node without a number answered
)

// Evidence is what a node knows about another one that does not serve.
type Evidence struct {
	Now     time.Time
	Addr    string
	Failure Failure
	Refusal string        // the other node's reason, if it refused
	Gossip  string        // the address that gossip lists; "": none
	Silent  time.Duration // how long it has been out of service, at least
	// Agreed says that this node has a lease, so a majority accepts its clock and its certificate.
	Agreed bool
	// Level is what its program supported when it was last met, or 0. Required is the cluster's.
	Level, Required int
	// LeasesLost is how often its lease has expired lately, unless a full drive explains that.
	LeasesLost int
}

// Cause says why a node cannot be used although it runs.
type Cause struct {
	Kind string `json:"kind" enum:"clock,certificate,address,level,lease"`
	Text string `json:"text" description:"a clause that says what is wrong"`
	Next string `json:"next" description:"what to do about it"`
}

// mayBeLost is true for what a machine shows that was installed again at the same address.
func (c *Cause) mayBeLost() bool { return c.Kind == "address" || c.Kind == "certificate" }

// Cause returns nil if the node may simply be down.
func (e Evidence) Cause() *Cause {
	here := e.Now.UTC().Format(time.RFC3339)
	switch {
	case e.Failure == OutOfDate && e.Agreed:
		return &Cause{"clock", "the clock there is wrong, so certificates are not valid",
			"correct the clock of " + e.Addr + ", and restart that node; it is " + here + " here"}
	case e.Failure == OutOfDate:
		return &Cause{"clock", "the clocks there and here differ so much that certificates are not valid",
			"compare `date` on the machines, correct the wrong clock, and restart that node; it is " + here + " here"}
	case e.Failure == Untrusted && e.Refusal != "":
		return &Cause{"certificate", "this node's certificate is refused there: " + e.Refusal,
			"run `sheep status` on " + e.Addr + ", and see the logs of both nodes"}
	case e.Failure == Untrusted:
		return &Cause{"certificate", "the certificate there belongs to no node of this cluster",
			"check that " + e.Addr + " runs on its own first directory, and that no other node has its address (" + e.Addr + ")"}
	case e.Failure == WithoutCluster, e.Failure == WithoutTLS && e.Silent > gossipLag:
		return &Cause{"address", "the daemon at that address has no identity in this cluster",
			"mount the first directory of " + e.Addr + " and restart the daemon; if the directory is lost, start it with --replace"}
	case e.Level != 0 && e.Level < e.Required:
		return &Cause{"level", fmt.Sprintf("the program there supports only level %d, and the cluster is at level %d", e.Level, e.Required),
			"install the release that the other nodes run on " + e.Addr}
	case e.Agreed && e.LeasesLost > leasesLostMax:
		return &Cause{"lease", "its lease expires again and again",
			"check the speed of the network to " + e.Addr + ", and that machine's load; it rejoins automatically"}
	case e.Failure == NoFailure || e.Failure == Refused || e.Gossip == "" || e.Silent <= gossipLag:
		return nil
	case e.Gossip != e.Addr:
		return &Cause{"address", "it has moved to the address " + e.Gossip + ", and has not registered from there",
			"let the nodes reach each other at their new addresses, or restore that node's --listen (" + e.Addr + ")"}
	}
	return &Cause{"address", "gossip arrives from there, but the address cannot be reached",
		"check --listen and --advertise of " + e.Addr + ", and the firewalls on the way to its address (" + e.Addr + ")"}
}

// unusable returns the clauses that name the peers with a cause, and the steps that remove these.
// Peers with the same cause share a clause. It leaves out the steps that the remedies have.
func (v *View) unusable(remedies []Remedy) (text, next string) {
	left := slices.DeleteFunc(slices.Clone(v.Peers), func(p Peer) bool { return p.Cause == nil })
	for i := 0; i < namesMax && len(left) > 0; i++ {
		first := left[0]
		differs := func(p Peer) bool { return p.Cause.Text != first.Cause.Text }
		text += "; " + addrsOf(slices.DeleteFunc(slices.Clone(left), differs)) + " cannot be used: " + first.Cause.Text
		if !slices.ContainsFunc(remedies, func(r Remedy) bool { return r.repairs(first.ID) }) {
			next = clauses(next, first.Cause.Next)
		}
		left = slices.DeleteFunc(left, func(p Peer) bool { return !differs(p) })
	}
	return text, next
}

func (r Remedy) repairs(id state.NodeID) bool {
	return slices.ContainsFunc(r.Steps, func(op Op) bool { return op.Kind == Manual && op.Subject == OfNode(id) })
}

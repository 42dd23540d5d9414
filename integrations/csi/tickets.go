package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// A ticket is a node's right to use a volume. It is an attribute of the VDI, and each publication
// makes a new one:
//
//	ro|rw RANDOM CLUSTER/IDENTITY
//
// The cluster's lock is not enough, because it ends with sheep-nbd while the mount stays. Another
// node may then write the volume and release it. If the old mount went on, it would write stale
// metadata. So a node serves a device again only while the volume has the same ticket. The cluster
// checks it too, whenever a running sheep-nbd opens its session again.
//
// Attributes outlive a rollback, and a restore brings back those of the past. The last word makes
// such tickets void. The first driver left it out.
type ticket string

func (v vdi) scope() string { return fmt.Sprintf("%s/%d", v.Cluster, v.Identity) }

func (v vdi) newTicket(readOnly bool) ticket {
	mode := "rw"
	if readOnly {
		mode = "ro"
	}
	return ticket(mode + " " + rand.Text() + " " + v.scope())
}

func (t ticket) readOnly() bool { return strings.HasPrefix(string(t), "ro ") }

// ticket returns a node's ticket, or "" if it has none or a void one.
func (v vdi) ticket(node string) ticket {
	t := v.Attributes[nodeKey+node]
	switch words := strings.Fields(t); {
	case len(words) == 3 && words[2] == v.scope():
	case len(words) == 2 && strings.HasSuffix(node, "@"+v.Cluster):
	default:
		return ""
	}
	return ticket(t)
}

// named returns the rest of the attribute keys that begin with prefix, in order.
func (v vdi) named(prefix string) (rests []string) {
	for _, key := range slices.Sorted(maps.Keys(v.Attributes)) {
		if rest, ok := strings.CutPrefix(key, prefix); ok {
			rests = append(rests, rest)
		}
	}
	return rests
}

// nodes are the ids of the nodes that have a valid ticket.
func (v vdi) nodes() []string {
	return slices.DeleteFunc(v.named(nodeKey), func(node string) bool { return v.ticket(node) == "" })
}

// grant gives a node a ticket and removes the void ones. It fails with Aborted if any controller
// has granted a ticket since v was read.
//
// The cluster has no compare-and-swap of attributes, but it changes several of them atomically, and
// refuses to remove a missing one or to create an existing one. So each grant replaces an attribute
// with a random key by another. The first grant creates an attribute that stays.
func (v vdi) grant(ctx context.Context, node string, readOnly bool) error {
	set := &state.SetVDI{Name: v.Name, Create: true, Attributes: []state.Attribute{
		{Key: []byte(nodeKey + node), Value: []byte(v.newTicket(readOnly))},
		{Key: []byte(revisionKey + rand.Text())},
	}}
	if _, granted := v.Attributes[grantedKey]; !granted {
		set.Attributes = append(set.Attributes, state.Attribute{Key: []byte(grantedKey)})
	}
	for _, revision := range v.named(revisionKey) {
		set.Remove = append(set.Remove, []byte(revisionKey+revision))
	}
	for _, other := range v.named(nodeKey) {
		if v.ticket(other) == "" {
			set.Remove = append(set.Remove, []byte(nodeKey+other))
		}
	}
	err := withCluster(ctx, func(c *manage.Client) error {
		r, err := c.Do(ctx, state.Command{SetVDI: set})
		if err == nil { // the node's next call must see the ticket
			_, err = c.Await(ctx, v.Name, r.Index, func(*state.Map) (bool, error) { return true, nil })
		}
		return err
	})
	if code := status.Code(err); code == codes.NotFound || code == codes.AlreadyExists {
		return status.Errorf(codes.Aborted, "another controller has changed volume %q: try again", v.Name)
	}
	return err
}

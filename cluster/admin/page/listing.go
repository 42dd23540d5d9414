package page

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
)

// listing is the viewer's choice of VDIs. It is kept in the page's address.
type listing struct {
	Query  string // a part of the name, or of NAME:SNAPSHOT if it has the colon
	Order  string // a key of orders; "": by name, as a tree
	Health string // one of healths; "": any
	Page   int    // from 1
}

// unwell is the filter for all VDIs that are not healthy.
const unwell = "not healthy"

var healths = []string{unwell, "paused", "damaged", "full", "degraded", "unknown", "moving", "healthy"}

// listingOf ignores the values that it does not know. "oldest" is the earlier name of "order".
func listingOf(address url.Values) listing {
	l := listing{Query: strings.TrimSpace(address.Get("q"))}
	if order := cmp.Or(address.Get("order"), address.Get("oldest")); orders[order] != nil {
		l.Order = order
	}
	if health := address.Get("health"); slices.Contains(healths, health) {
		l.Health = health
	}
	l.Page, _ = strconv.Atoi(address.Get("page"))
	return l
}

// Healths are the choices of the filter.
func (listing) Healths() []string { return healths }

// Link is the address of another page of this listing.
func (l listing) Link(page int) string {
	address := url.Values{"page": {strconv.Itoa(page)}}
	for key, value := range map[string]string{"q": l.Query, "order": l.Order, "health": l.Health} {
		if value != "" {
			address.Set(key, value)
		}
	}
	return "?" + address.Encode() + "#vdis"
}

func (l listing) has(v *manage.VDI) bool {
	health := string(v.Health)
	return found(v, l.Query) && (l.Health == "" || l.Health == health || l.Health == unwell && health != "" && health != "healthy")
}

// found reports whether the query matches a VDI or one of its snapshots.
func found(v *manage.VDI, query string) bool {
	return matches(v.Name, query) || len(foundSnapshots(v, query)) > 0
}

// seeksSnapshots needs the colon, because the tags that rules give would match most numbers.
func seeksSnapshots(query string) bool { return strings.Contains(query, ":") }

func foundSnapshots(v *manage.VDI, query string) (list []manage.Snapshot) {
	for _, s := range v.Snapshots {
		if snapshotMatches(v.Name, s, query) {
			list = append(list, s)
		}
	}
	return list
}

// snapshotMatches finds a snapshot by its tag or its number.
func snapshotMatches(name string, s manage.Snapshot, query string) bool {
	return seeksSnapshots(query) && (matches(name+":"+s.Tag, query) || query == fmt.Sprint(name, ":", s.ID))
}

func matches(name, query string) bool {
	return strings.Contains(strings.ToLower(name), strings.ToLower(query))
}

// compareNames orders the numbers within names by their values, so vm-101 stands before vm-1000.
func compareNames(a, b string) int {
	digits := func(s string) int { return len(s) - len(strings.TrimLeft(s, "0123456789")) }
	for a != "" && b != "" {
		i, k := digits(a), digits(b)
		if i == 0 || k == 0 {
			i, k = 1, 1
		}
		if order := cmp.Or(i-k, strings.Compare(a[:i], b[:k])); order != 0 {
			return order
		}
		a, b = a[i:], b[k:]
	}
	return len(a) - len(b)
}

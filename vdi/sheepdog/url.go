package sheepdog

import (
	"cmp"
	"fmt"
	"net"
	"net/url"
	"strconv"
	"strings"
)

// URL names a cluster, a disk or a snapshot, as QEMU's driver does:
//
//	sheepdog://HOST[:PORT][/NAME[#SNAPSHOT]]
type URL struct {
	Address  string // HOST:PORT
	Name     string
	Snapshot string // a tag or a number
}

// IsURL says whether the text is meant as such a URL.
func IsURL(text string) bool {
	return strings.HasPrefix(text, "sheepdog://") || strings.HasPrefix(text, "sheepdog+tcp://")
}

// ParseURL reads one.
func ParseURL(text string) (URL, error) {
	bad := func(why string) (URL, error) {
		return URL{}, fmt.Errorf("%q %s: use sheepdog://HOST[:PORT][/NAME[#SNAPSHOT]]", text, why)
	}
	u, err := url.Parse(text)
	if err != nil || !IsURL(text) || u.User != nil || u.RawQuery != "" || u.ForceQuery {
		return bad("is not the address of a Sheepdog cluster")
	}
	name, port := strings.TrimPrefix(u.Path, "/"), cmp.Or(u.Port(), strconv.Itoa(Port))
	switch n, err := strconv.ParseUint(port, 10, 16); {
	case u.Hostname() == "":
		return bad("names no host")
	case err != nil || n == 0:
		return bad("has an invalid port")
	case len(name) >= NameBytes || len(u.Fragment) >= NameBytes || strings.ContainsRune(name+u.Fragment, 0):
		return bad("has a name that no VDI or snapshot can have")
	case strings.Contains(text, "#") && (name == "" || u.Fragment == ""):
		return bad("needs a name before # and a snapshot after it")
	}
	return URL{net.JoinHostPort(u.Hostname(), port), name, u.Fragment}, nil
}

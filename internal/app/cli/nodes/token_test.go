package nodes

import (
	"errors"
	"io/fs"
	"net"
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
)

// TestForeignTokenIsNamed: ConnError prints only the innermost error, which must be the token's.
func TestForeignTokenIsNamed(t *testing.T) {
	n := &userNetwork{token: &access.Token{User: "hv"}}
	err := &manage.ConnError{Addr: "a:7000", Err: n.explain("a:7000", &net.OpError{Op: "dial", Err: trust.ErrForeign})}
	_, advised := errors.AsType[client.Adviser](err)
	if !strings.Contains(err.Error(), "token of hv is for another cluster") || !advised || !errors.Is(err, trust.ErrForeign) || errors.Is(err, fs.ErrPermission) {
		t.Errorf("%v (with advice: %t)", err, advised)
	}
}

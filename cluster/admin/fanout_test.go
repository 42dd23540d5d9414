package admin_test

import (
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/tests/tier"
)

// breaking is a network whose first connections to one address end after some bytes of the answer,
// as they do when wire.Paths leaves a path.
type breaking struct {
	addr         string
	times, after int
	dials        atomic.Int32
}

func (b *breaking) Dial(addr string, timeout time.Duration) (net.Conn, error) {
	nc, err := net.DialTimeout("tcp", addr, timeout)
	if err != nil || addr != b.addr || int(b.dials.Add(1)) > b.times {
		return nc, err
	}
	return &shortConn{Conn: nc, left: b.after}, nil
}

type shortConn struct {
	net.Conn
	left int
}

func (c *shortConn) Read(b []byte) (int, error) {
	if c.left == 0 {
		c.Close()
		return c.Conn.Read(b)
	}
	n, err := c.Conn.Read(b[:min(len(b), c.left)])
	c.left -= n
	return n, err
}

// verifyOver has the second of three nodes check the cluster over a breaking network to the first.
func verifyOver(t *testing.T, way *breaking, findings ...string) manage.Verdict {
	t.Helper()
	c, clients := start(t, 3)
	format(t, clients[0], 3)
	c.SetFindings(findings...)
	way.addr = clients[0].Addr()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	s := admin.New(c.Node(1), admin.Config{Logger: slog.New(slog.DiscardHandler), Network: way})
	go s.Serve(l)
	defer s.Shutdown(t.Context())
	client := manage.NewClient(l.Addr().String())
	defer client.Close()
	v, err := client.Verify(t.Context(), manage.VerifyRequest{})
	if err != nil {
		t.Fatal(err)
	}
	return v
}

func TestCheckOutlastsALostConnection(t *testing.T) {
	tier.Slow(t)
	// The cuts fall in each part of the answer: its header, finding, groups and last line.
	for after := 0; after <= 450; after += 50 {
		t.Run(fmt.Sprint(after), func(t *testing.T) {
			t.Parallel()
			if v := verifyOver(t, &breaking{times: 1, after: after}); !v.OK || v.Groups != 64 {
				t.Errorf("without damage: %+v", v)
			}
			v := verifyOver(t, &breaking{times: 1, after: after}, "object 1 differs")
			if v.OK || len(v.Findings) == 0 || len(v.Errors) != 0 || v.Groups != 64 {
				t.Errorf("with damage: %+v", v)
			}
		})
	}
}

func TestCheckNamesANodeThatNeverAnswers(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	way := &breaking{times: 100}
	v := verifyOver(t, way)
	named := slices.ContainsFunc(v.Errors, func(e string) bool { return strings.Contains(e, "check the groups of "+way.addr) })
	if v.OK || v.Groups == 64 || len(v.Errors) != 2 || !named {
		t.Errorf("%+v", v)
	}
}

package admin_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// mapSender is a node that answers every request with a map, as tell writes it.
type mapSender struct{ tell func(c net.Conn) }

func (s mapSender) Dial(string, time.Duration) (net.Conn, error) {
	ours, theirs := net.Pipe()
	go func() {
		defer theirs.Close()
		if _, err := http.ReadRequest(bufio.NewReader(theirs)); err != nil {
			return
		}
		io.WriteString(theirs, "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")
		s.tell(theirs)
	}()
	return ours, nil
}

// TestAMapMayTakeItsTime: one that comes slowly is waited for, one that stops is not, and one that
// breaks off is no map.
func TestAMapMayTakeItsTime(t *testing.T) {
	whole, err := state.EncodeMap(state.New())
	if err != nil {
		t.Fatal(err)
	}
	half := len(whole) / 2
	chunk := func(w io.Writer, b []byte) { fmt.Fprintf(w, "%x\r\n%s\r\n", len(b), b) }
	for _, c := range []struct {
		name, want string
		took       time.Duration
		tell       func(c net.Conn)
	}{
		{"slowly", "", 120 * time.Second, func(w net.Conn) {
			for i := range 4 {
				chunk(w, whole[i*len(whole)/4:(i+1)*len(whole)/4])
				time.Sleep(30 * time.Second)
			}
			io.WriteString(w, "0\r\n\r\n")
		}},
		{"stops", "sent no data for 45s", 45 * time.Second, func(w net.Conn) {
			chunk(w, whole[:half])
			io.Copy(io.Discard, w) // until the client gives up
		}},
		{"breaks off", "EOF", 0, func(w net.Conn) { chunk(w, whole[:half]) }},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a := manage.NewClientOn(mapSender{c.tell}, "node:7000")
				defer a.Close()
				begun := time.Now()
				m, err := a.Map(context.Background())
				if took := time.Since(begun); took != c.took {
					t.Errorf("it took %v", took)
				}
				if c.want == "" {
					if err != nil || m.NextSess != 1 {
						t.Errorf("%+v, %v", m, err)
					}
					return
				}
				var broken *manage.ConnError
				if !errors.As(err, &broken) || !strings.Contains(err.Error(), c.want) {
					t.Errorf("%v", err)
				}
			})
		})
	}
}

func TestFamilyAfter(t *testing.T) {
	_, clients := start(t, 1)
	a, ctx := clients[0], context.Background()
	format(t, a, 1)
	create := func(name string) uint64 {
		t.Helper()
		r, err := a.Propose(ctx, &state.Command{CreateVDI: &state.CreateVDI{Name: name, Size: 1 << 20}})
		if err = errors.Join(err, r.Err()); err != nil {
			t.Fatal(err)
		}
		return r.Index
	}
	create("a")
	at := create("b")
	got := make(chan *state.Map)
	go func() {
		m, err := a.FamilyAfter(ctx, "c", at)
		if err != nil {
			t.Error(err)
		}
		got <- m
	}()
	create("c")
	if m := <-got; m == nil || len(m.VDIs) != 1 || m.Working("c") == nil {
		t.Errorf("the part about c: %+v", m)
	}
	if m, err := a.Family(ctx, ""); err != nil || len(m.VDIs) != 0 || !m.Formatted() {
		t.Errorf("the part about nothing: %+v, %v", m, err)
	}
	if m, _, err := a.Brief().Find(ctx, "a", ""); err != nil || len(m.Groups) != 0 {
		t.Errorf("the brief part about a: %+v, %v", m, err)
	}
	if m, err := a.Map(ctx); err != nil || len(m.VDIs) != 3 {
		t.Errorf("the whole map: %+v, %v", m, err)
	}
}

// TestForceMayNameEveryGroup: a pool has up to 65,536 groups, and all of them may need it.
func TestForceMayNameEveryGroup(t *testing.T) {
	_, clients := start(t, 1)
	a, ctx := clients[0], context.Background()
	format(t, a, 1)
	force := &state.Force{}
	for i := range 4 << 16 {
		force.Groups = append(force.Groups, state.GroupTerm{Group: state.NewGroupID(uint16(i>>16), i&0xffff), Term: 1 << 30})
	}
	if _, err := a.Propose(ctx, &state.Command{Force: force}); err != nil {
		t.Error(err)
	}
	if err := a.Check(ctx, false, []uint32{1}, func(manage.CheckEvent) {}); err != nil {
		t.Error(err)
	}
}

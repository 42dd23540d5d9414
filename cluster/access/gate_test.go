package access

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/audit"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// site is a gate and a map. Ann may write mine and read lent. Session 1 is Bob's, of theirs.
type site struct {
	testing.TB
	*Gate
	m   *state.Map
	ann *Caller
}

const noHolder = `"Holder":{"node":4294967295}`

func newSite(t testing.TB) *site {
	s := &site{TB: t, m: state.New()}
	s.Gate = &Gate{Map: func() *state.Map { return s.m },
		Audit: audit.Open(audit.Config{Logger: slog.New(slog.DiscardHandler)})}
	t.Cleanup(s.Audit.Close)
	s.do(`"register":{"UUID":"n","Addr":"n:1","VNodes":1,"Inc":1}`, `"inService":{"Members":[{"inc":1}],"Leased":[{"inc":1}]}`,
		`"format":{"cluster":"c","copies":1,"pgs":1,"level":2}`,
		`"createVDI":{"Name":"mine","Size":1}`, `"createVDI":{"Name":"lent","Size":1}`, `"createVDI":{"Name":"theirs","Size":1}`,
		`"openSess":{"Name":"theirs","Client":"bob/1",`+noHolder+`}`)
	s.m.Trust = &state.Trust{Mode: state.RequireTLS}
	s.ann = s.user("ann", state.Client, time.Time{})
	s.do(`"setGrants":{"User":"ann","Grant":[{"pattern":"mine","write":true},{"pattern":"lent"}]}`)
	return s
}

func (s *site) parse(order string) *state.Command {
	cmd, err := state.DecodeCommand([]byte("\x02{" + order + "}"))
	if err != nil {
		s.Fatalf("%s: %v", order, err)
	}
	return cmd
}

func (s *site) do(orders ...string) {
	for _, order := range orders {
		var res state.Result
		if s.m, res = s.m.Apply(s.m.Index+1, s.parse(order)); res.Err() != nil {
			s.Fatalf("%s: %v", order, res.Err())
		}
	}
}

func (s *site) user(name string, role state.UserRole, until time.Time) *Caller {
	token, _ := NewToken(name, "")
	s.do(fmt.Sprintf(`"setUser":{"Name":%q,"Create":true,"Role":%q,"AddToken":{"key":%q,"until":%q}}`, name, role, token.Fingerprint(), until.Format(time.RFC3339)))
	return &Caller{Identity: token.Identity()}
}

func (s *site) io(name string) wire.IO {
	v := s.m.Working(name)
	return wire.IO{Vid: v.Vid, Gen: v.Gen}
}

func frame(kind wire.Kind, meta []byte) *wire.Frame {
	return &wire.Frame{Header: wire.Header{Kind: kind}, Meta: meta}
}

// A new order or kind is for nodes alone, and fails here until a table and the manual name it.
func TestEveryOrderAndKindHasARight(t *testing.T) {
	page, err := os.ReadFile("../../docs/reference/rights.md")
	if err != nil {
		t.Fatal(err)
	}
	check := func(what, name string, need Need) {
		if need == 0 {
			t.Errorf("%s does not say who may send %s", what, name)
		} else if !regexp.MustCompile(fmt.Sprintf("(?m)^\\| %s \\|.*`%s`", need, name)).Match(page) {
			t.Errorf("rights.md lacks `%s` in the row of %s", name, need)
		}
	}
	for f := range reflect.TypeFor[state.Command]().Fields() {
		if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); f.Type.Kind() == reflect.Pointer {
			var cmd state.Command
			reflect.ValueOf(&cmd).Elem().FieldByIndex(f.Index).Set(reflect.New(f.Type.Elem()))
			if kind, _ := cmd.Kind(); kind.Name != name {
				t.Errorf("state.commandTable needs exactly one row for %s", name)
			} else {
				check("state.commandTable", name, needOf(kind))
			}
		}
	}
	for k := range wire.KindAnswer {
		if !strings.HasPrefix(k.String(), "kind ") {
			check("Kinds", k.String(), Kinds[k])
		}
	}
}

func TestTheLeastRoleForACommand(t *testing.T) {
	s := newSite(t)
	for need, orders := range map[Need][]string{
		Client: {`"openSess":{"Name":"mine","Client":"ann/1",` + noHolder + `}`, `"openRead":{"Name":"lent","Client":"ann/1",` + noHolder + `}`,
			`"closeVDI":{"Name":"mine"}`, `"unlock":{"Name":"mine"}`, `"handoverVDI":{"Name":"mine"}`, `"setVDI":{"Name":"mine"}`},
		Operator: {`"openSess":{"Name":"lent","Client":"ann/1",` + noHolder + `}`, `"openSess":{"Name":"mine","Client":"bob/1",` + noHolder + `}`,
			`"openRead":{"Name":"theirs","Client":"ann/1",` + noHolder + `}`, `"openRead":{"Name":"lent","Heir":true,"Client":"ann/1",` + noHolder + `}`,
			`"closeSess":{"ID":1}`, `"closeSess":{"Open":"x"}`, `"replayed":{"Sess":1}`, `"closeVDI":{"Name":"mine","Also":["theirs"]}`,
			`"unlock":{"Name":"lent"}`, `"handoverVDI":{"Name":"lent"}`, `"endHandover":{"Name":"lent"}`, `"setVDI":{"Name":"lent"}`,
			`"setVDI":{"Name":"mine","Settings":{"iops":""}}`, `"cloneVDI":{"Name":"theirs","New":"mine"}`, `"renameVDI":{"Name":"theirs","New":"mine"}`,
			`"setVDI":{"Name":"mine","Attributes":[{"key":"c2hlZXAtbWlycm9yLWZvcm1lci1uYW1lcw=="}]}`, // sheep-mirror-former-names
			`"deleteVDI":{"Name":"mine"}`, `"nodeOut":{"Drain":true}`, `"setGrants":{}`},
		Administrator: {`"nodeOut":{"Remove":true}`, `"force":{}`, `"setUser":{}`, `"setPublic":{}`},
		Node:          {``, `"register":{}`, `"trust":{}`, `"openSess":{"Name":"mine","Client":"ann/1"}`, `"unlock":{"Name":"mine"},"force":{}`},
	} {
		for i, role := range state.UserRoles {
			s.do(fmt.Sprintf(`"setUser":{"Name":"ann","Role":%q}`, role))
			for _, order := range orders {
				err := s.Command(s.m, s.ann, s.parse(order))
				if may := Client+Need(i) >= need; may != (err == nil) || !may && !errors.Is(err, fs.ErrPermission) {
					t.Errorf("%s proposes %s: %v", role, order, err)
				}
			}
		}
	}
}

// A precondition tells of its VDI, and one with an ETag also renews that.
func TestRightsForAPrecondition(t *testing.T) {
	s := newSite(t)
	for p, may := range map[state.Precondition]bool{
		{Name: "mine", Match: "uid"}: true, {Name: "mine", Match: "uid.1"}: true,
		{Name: "lent", Match: "uid"}: true, {Name: "lent", Match: "uid.1"}: false,
		{Name: "theirs", Match: "uid"}: false,
	} {
		cmd := s.parse(`"setVDI":{"Name":"mine"}`)
		cmd.If = cmd.If.And(p)
		if err := s.Command(s.m, s.ann, cmd); may != (err == nil) || !may && !errors.Is(err, fs.ErrPermission) {
			t.Errorf("%+v: %v", p, err)
		}
	}
}

// A false report of a backup would silence the alert for a missing one.
func TestOnlyOperatorsReportBackups(t *testing.T) {
	s := newSite(t)
	v := s.m.Working("mine")
	cmd := &state.Command{BackedUp: &state.BackedUp{Snapshots: []state.VidGen{{Vid: v.Vid, Gen: v.Gen}}}}
	for i, role := range state.UserRoles {
		s.do(fmt.Sprintf(`"setUser":{"Name":"ann","Role":%q}`, role))
		err := s.Command(s.m, s.ann, cmd)
		if may := Client+Need(i) >= Operator; may != (err == nil) || !may && !errors.Is(err, fs.ErrPermission) {
			t.Errorf("%s reports a backup: %v", role, err)
		}
	}
}

func TestAClientReachesOnlyItsDisks(t *testing.T) {
	s := newSite(t)
	expect := func(kind wire.Kind, io wire.IO, want wire.Status) {
		t.Helper()
		frames := []*wire.Frame{frame(kind, io.Append(nil))}
		if kind != wire.KindVacant {
			frames = append(frames, frame(wire.KindRelay, (&wire.Relay{Kind: kind, Client: "ann/1", Meta: io.Append(nil)}).Append(nil)))
		}
		if kind == wire.KindRead { // from a secondary, and for a mark
			own, probe := frame(kind, new(wire.Mark).Append(io.Append(nil))), frame(kind, io.Append(nil))
			own.Flags, probe.Flags = wire.FlagOwn, wire.FlagProbe
			frames = append(frames, own, probe)
		}
		for _, f := range frames {
			if got, why := s.Frame(s.ann, f, true); got != want || strings.Contains(string(why), "theirs") {
				t.Errorf("%s as %s: %s %q, want %s", kind, f.Kind, got, why, want)
			}
		}
	}
	for kind, lent := range map[wire.Kind]wire.Status{wire.KindRead: 0, wire.KindExtents: 0, wire.KindVacant: 0, wire.KindFlush: 0,
		wire.KindWrite: wire.StatusDenied, wire.KindZero: wire.StatusDenied, wire.KindTrim: wire.StatusDenied} {
		expect(kind, s.io("mine"), wire.StatusOK)
		expect(kind, s.io("lent"), lent)
		expect(kind, s.io("theirs"), wire.StatusDenied)
	}
	io := s.io("mine")
	for _, f := range []*wire.Frame{frame(wire.KindKeep, []byte("bob/1")), frame(wire.KindHello, (&wire.ClientHello{Client: "anna/1"}).Append(nil)),
		frame(wire.KindRelay, (&wire.Relay{Kind: wire.KindRead, Client: "bob/1", Meta: io.Append(nil)}).Append(nil)),
		frame(wire.KindRead|wire.KindAnswer, nil), frame(99, nil), {Header: wire.Header{Kind: wire.KindPing, Flags: 1}}} {
		if got, _ := s.Frame(s.ann, f, true); got != wire.StatusDenied {
			t.Errorf("%s %q: %s", f.Kind, f.Meta, got)
		}
	}
	expect(wire.KindWrite, wire.IO{Key: 1, Vid: io.Vid, Gen: io.Gen}, wire.StatusBehind) // beyond its end
	io.Once.Sess = 1
	expect(wire.KindWrite, io, wire.StatusDenied)
	expect(wire.KindRead, wire.IO{Vid: 1}, wire.StatusGone) // it could be made before the primary looks

	// A deleted disk that somebody still reads does not belong to the next user of its name.
	old := s.io("lent")
	s.do(`"openRead":{"Name":"lent","Client":"bob/1",`+noHolder+`}`, `"deleteVDI":{"Name":"lent"}`, `"createVDI":{"Name":"lent","Size":1}`)
	expect(wire.KindRead, old, wire.StatusReadOnly)
	own := s.io("lent")
	s.do(`"openRead":{"Name":"lent","Client":"ann/1",`+noHolder+`}`, `"deleteVDI":{"Name":"lent"}`)
	expect(wire.KindRead, own, wire.StatusOK)
}

func TestAnOldMapFailsNoRequest(t *testing.T) {
	s := newSite(t)
	io := s.io("mine")
	s.m = state.New()
	for index, leased := range []bool{false, true} {
		io.Index = uint64(index)
		if got, _ := s.Frame(s.ann, frame(wire.KindWrite, io.Append(nil)), leased); got != wire.StatusBehind {
			t.Errorf("index %d, lease %v: %s", index, leased, got)
		}
	}
}

func TestCredentialsEnd(t *testing.T) {
	s := newSite(t)
	late, bob := s.user("late", state.Operator, time.Now().Add(-time.Minute)), s.user("bob", state.Operator, time.Time{})
	s.do(`"setUser":{"Name":"ann","Delete":true}`, `"setUser":{"Name":"bob","DeleteToken":"`+bob.Key[:16]+`"}`)
	s.user("ann", state.Administrator, time.Time{})
	posing := s.user("eve", state.Client, time.Time{})
	posing.Name = "ann"
	for c, want := range map[*Caller]string{late: "expired", bob: "revoked", s.ann: "revoked", posing: "unknown", {}: "secure"} {
		if _, err := s.Require(s.m, c, Client); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %s", c.Name, err, want)
		}
	}
}

func TestNBDBeyondLoopbackNeedsACertificate(t *testing.T) {
	s := newSite(t)
	far := &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1)}
	for c, may := range map[*Caller]bool{s.NBDCaller(&net.UnixAddr{Net: "unix"}, nil, nil, false): true, s.NBDCaller(&net.TCPAddr{IP: net.IPv6loopback}, nil, nil, false): true,
		s.NBDCaller(far, nil, nil, true): false, s.NBDCaller(far, nil, new(tls.ConnectionState), true): false} {
		if _, err := s.Export(s.m, c, "mine", ""); may != (err == nil) {
			t.Errorf("from %s: %v", c.From, err)
		}
	}
}

func TestDescribe(t *testing.T) {
	s := newSite(t)
	for order, want := range map[string]string{
		`"cloneVDI":{"Name":"a","Snap":"x","New":"b"}`:          "cloneVDI [a:x b] ",
		`"closeVDI":{"Name":"a","Tag":"x"}`:                     "snapshot [a] tag=x",
		`"setVDI":{"Name":"a","Attributes":[{"value":"AAAA"}]}`: "setVDI [a] attributes",
		`"setUser":{"Name":"ann","Role":"reader"}`:              "setUser [] name=ann role=reader",
		`"nodeOut":{"Remove":true}`:                             "nodeOut [] node=0 remove=true",
	} {
		if e := Describe(s.parse(order)); fmt.Sprintf("%s %v %s", e.Action, e.VDIs, e.Detail) != want {
			t.Errorf("%s: %+v, want %s", order, e, want)
		}
	}
}

func BenchmarkFrame(b *testing.B) {
	s := newSite(b)
	io := s.io("mine")
	f := frame(wire.KindWrite, io.Append(nil))
	for b.Loop() {
		s.Frame(s.ann, f, true)
	}
}

func FuzzFrame(f *testing.F) {
	s := newSite(f)
	io := s.io("theirs")
	for kind := range wire.KindVacant + 1 {
		f.Add(byte(kind), io.Append(nil))
		f.Add(byte(kind), []byte{2, 200})
	}
	f.Fuzz(func(t *testing.T, kind byte, meta []byte) {
		in := frame(wire.Kind(kind), meta)
		q, _ := parseRequest(in)
		if got, _ := s.Frame(s.ann, in, true); got == wire.StatusOK && (Kinds[in.Kind] != Client || q.io.Vid == io.Vid && q.io.Gen == io.Gen) {
			t.Errorf("%s has passed", in.Kind)
		}
	})
}

func FuzzParseToken(f *testing.F) {
	head := tokenPrefix + "." + strings.Repeat("a", 64) + "."
	for _, rest := range []string{strings.Repeat("1", 64) + ".ann.b@c\n", strings.Repeat("0", 64) + ".ann", "11.ann", ""} {
		f.Add(head + rest)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if token, err := ParseToken(text); err == nil && !strings.EqualFold(token.Text(), strings.TrimSpace(text)) {
			t.Errorf("%q became %q", text, token.Text())
		}
	})
}

func TestClosedLoopbackRefusesLocalUsers(t *testing.T) {
	s := newSite(t)
	for loopback, may := range map[state.Loopback]bool{"": true, state.LoopbackOpen: true, state.LoopbackClosed: false} {
		m := *s.m
		m.Trust = &state.Trust{Mode: state.RequireTLS, Loopback: loopback}
		if _, err := s.Export(&m, s.NBDCaller(&net.TCPAddr{IP: net.IPv6loopback}, nil, nil, false), "mine", ""); may != (err == nil) {
			t.Errorf("loopback %q: %v", loopback, err)
		}
		if _, err := s.Export(&m, s.NBDCaller(&net.UnixAddr{Net: "unix"}, nil, nil, false), "mine", ""); err != nil {
			t.Errorf("loopback %q, a unix socket: %v", loopback, err)
		}
	}
}

package access

import (
	"errors"
	"fmt"
	"io/fs"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// The other site uses the routes for mirrors alone. Its pattern also matches the VDI's name.
func TestAMirrorGrantAllowsNoCommandAndNoRequest(t *testing.T) {
	s := newSite(t)
	peer := s.user("peer", state.Client, time.Time{})
	s.m.Raised = state.OldestLevel
	s.do(`"setVDI":{"Name":"theirs","Settings":{"mirror":"theirs"}}`)
	s.m, _ = s.m.Apply(s.m.Index+1, &state.Command{SetGrants: &state.SetGrants{User: "peer", Grant: []state.Grant{{Pattern: "th*", Mirror: true}}}})
	if u := s.m.Access.User("peer"); !u.Mirrors("theirs") || u.Mirrors("other") || s.m.Access.User("ann").Mirrors("mine") || len(s.m.View(u).VDIs) > 0 {
		t.Fatalf("the grants are %+v", u.Grants)
	}
	for f := range reflect.TypeFor[state.Command]().Fields() {
		if f.Type.Kind() != reflect.Pointer {
			continue
		}
		cmd, args := new(state.Command), reflect.New(f.Type.Elem())
		reflect.ValueOf(cmd).Elem().FieldByIndex(f.Index).Set(args)
		for name, value := range map[string]any{"Name": "theirs", "Set": "theirs", "Client": "peer/1", "Holder": state.Member{Node: state.NoNode}, "ID": uint64(1), "Sess": uint64(1)} {
			if field := args.Elem().FieldByName(name); field.IsValid() && field.Type() == reflect.TypeOf(value) {
				field.Set(reflect.ValueOf(value))
			}
		}
		if err := s.Command(s.m, peer, cmd); !errors.Is(err, fs.ErrPermission) {
			t.Errorf("%s: %v", f.Name, err)
		}
	}
	for _, kind := range []wire.Kind{wire.KindRead, wire.KindWrite, wire.KindZero, wire.KindTrim, wire.KindExtents} {
		if status, why := s.Frame(peer, frame(kind, new(s.io("theirs")).Append(nil)), true); status != wire.StatusDenied {
			t.Errorf("%s: %s %s", kind, status, why)
		}
	}
	if _, err := s.Export(s.m, peer, "theirs", ""); !strings.Contains(fmt.Sprint(err), "may not read") {
		t.Errorf("NBD: %v", err)
	}
}

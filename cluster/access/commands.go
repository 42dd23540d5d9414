package access

import (
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/audit"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Commands says who may propose each order of a state.Command, by the order's name in JSON. For a
// client, grantsAllow decides further.
var Commands = map[string]Need{
	"openSess": Client, "openRead": Client, "closeSess": Client, "replayed": Client, "closeVDI": Client,
	"handoverVDI": Client, "endHandover": Client, "unlock": Client, "setVDI": Client,

	"createVDI": Operator, "deleteVDI": Operator, "cloneVDI": Operator, "rollback": Operator, "resizeVDI": Operator,
	"restoreVDI": Operator, "renameVDI": Operator, "alterCopy": Operator, "defaultCopies": Operator, "addPool": Operator,
	"changeKey": Operator, "set": Operator, "setGrants": Operator, "nodeOut": Operator,
	"undelete": Operator, "purgeTrash": Operator,

	"force": Administrator, "setUser": Administrator, "setPublic": Administrator,

	"format": Node, "register": Node, "ended": Node, "inService": Node, "resume": Node, "sync": Node, "recovered": Node,
	"disks": Node, "shutdown": Node, "freezeVDI": Node, "abortClose": Node, "collected": Node, "transferred": Node,
	"raise": Node, "trust": Node, "ageTrash": Node,
}

// commandIDBytesMax bounds a client's command id, which the map keeps for a while.
const commandIDBytesMax = 128

// order finds the one order of a command. If there are none or several, the name is "command".
func order(cmd *state.Command) (name string, value reflect.Value) {
	found := 0
	for f, v := range reflect.ValueOf(cmd).Elem().Fields() {
		if v.Kind() == reflect.Pointer && !v.IsNil() {
			name, _, _ = strings.Cut(f.Tag.Get("json"), ",")
			value = v.Elem()
			found++
		}
	}
	if found != 1 {
		return "command", reflect.ValueOf(struct{}{})
	}
	return name, value
}

// Command says why a caller may not propose a command. For a user below an operator it sets the
// command's time, by which the map forgets the outcomes of other commands.
func (g *Gate) Command(m *state.Map, c *Caller, cmd *state.Command) error {
	name, _ := order(cmd)
	need := Commands[name]
	switch {
	case cmd.OpenSess != nil && cmd.OpenSess.Holder.Node != state.NoNode,
		cmd.OpenRead != nil && cmd.OpenRead.Holder.Node != state.NoNode, need == 0:
		need = Node
	case cmd.NodeOut != nil && cmd.NodeOut.Remove:
		need = Administrator
	case cmd.SetVDI != nil && len(cmd.SetVDI.Settings) > 0, // limits are among them
		cmd.CloseVDI != nil && cmd.CloseVDI.ByRule != 0, // it would push the rule's snapshots out
		cmd.CloseSess != nil && cmd.CloseSess.Open != "", len(cmd.ID) > commandIDBytesMax:
		need = max(need, Operator)
	}
	r, err := g.Require(m, c, need)
	if err != nil || !r.Limited() {
		return err
	}
	cmd.Time = time.Now()
	return grantsAllow(m, r.User, cmd)
}

// grantsAllow keeps a user to its own disks and sessions.
func grantsAllow(m *state.Map, u *state.User, c *state.Command) error {
	switch {
	case c.OpenSess != nil && !u.Owns(c.OpenSess.Client), c.OpenRead != nil && !u.Owns(c.OpenRead.Client):
		return foreignClient(u)
	case c.OpenSess != nil:
		return writes(u, c.OpenSess.Name)
	case c.OpenRead != nil && c.OpenRead.Heir:
		return writes(u, c.OpenRead.Name)
	case c.OpenRead != nil:
		if o := c.OpenRead; rightTo(m, u, o.Name, o.Snap) < state.MayRead {
			return lacks(u, state.MayRead, address(o.Name, o.Snap))
		}
		return nil
	case c.CloseSess != nil:
		return ownsSession(m, u, c.CloseSess.ID)
	case c.Replayed != nil:
		return ownsSession(m, u, c.Replayed.Sess)
	case c.CloseVDI != nil:
		return writes(u, append([]string{c.CloseVDI.Name}, c.CloseVDI.Also...)...)
	case c.HandoverVDI != nil:
		return writes(u, c.HandoverVDI.Name)
	case c.EndHandover != nil:
		return writes(u, c.EndHandover.Name)
	case c.Unlock != nil:
		return writes(u, c.Unlock.Name)
	case c.SetVDI != nil:
		return writes(u, c.SetVDI.Name)
	}
	return deny("no grant allows this")
}

func writes(u *state.User, names ...string) error {
	for _, name := range names {
		if u.RightTo(name) < state.MayWrite {
			return lacks(u, state.MayWrite, name)
		}
	}
	return nil
}

func foreignClient(u *state.User) error {
	return deny("the id of a client of %s must begin with %s", u.Name, state.ClientOf(u.Name, ""))
}

// ownsSession lets a session pass that has ended: its number is never used again.
func ownsSession(m *state.Map, u *state.User, id uint64) error {
	if id >= m.NextSess {
		return ErrBehind
	}
	if s := m.Session(id); s != nil && !u.Owns(s.Client) {
		return deny("session %d does not belong to %s", id, u.Name)
	}
	return nil
}

// actions are the audit log's words for orders whose names would mislead.
var actions = map[string]string{"openSess": "openWrite", "closeVDI": "snapshot"}

// Describe is a command's entry for the audit log. It has no Kind if only its refusal matters.
func Describe(cmd *state.Command) audit.Entry {
	name, v := order(cmd)
	e := audit.Entry{Kind: audit.Change, Action: name}
	if word, ok := actions[name]; ok {
		e.Action = word
	}
	text := func(field string) string {
		if f := v.FieldByName(field); f.Kind() == reflect.String && cmd.SetUser == nil {
			return f.String()
		}
		return ""
	}
	for _, vdi := range []string{address(text("Name"), text("Snap")), text("New")} {
		if vdi != "" {
			e.VDIs = append(e.VDIs, vdi)
		}
	}
	e.Detail = details(v, len(e.VDIs) > 0)
	switch {
	case cmd.OpenSess != nil, cmd.OpenRead != nil:
		e.Kind, e.Detail = audit.Opened, text("Owner")
	case cmd.CloseSess != nil, cmd.Replayed != nil:
		e.Kind = ""
	case cmd.CloseVDI != nil:
		e.VDIs = append(e.VDIs, cmd.CloseVDI.Also...)
	case cmd.Undelete != nil && cmd.Undelete.Snap == "" && cmd.Undelete.As != "":
		e.VDIs = append(e.VDIs, cmd.Undelete.As)
	case cmd.SetGrants != nil:
		for _, g := range cmd.SetGrants.Grant {
			e.VDIs = append(e.VDIs, g.Pattern)
		}
		e.VDIs = append(e.VDIs, cmd.SetGrants.Revoke...)
	}
	return e
}

// details lists the fields of an order that are set. Attributes and keys may be private, so a field
// of a type that is not known to be harmless shows only its name.
func details(order reflect.Value, named bool) string {
	var words []string
	for f, v := range order.Fields() {
		if v.IsZero() && f.Name != "Node" && order.NumField() > 1 || named && (f.Name == "Name" || f.Name == "Snap" || f.Name == "New") {
			continue
		}
		word := strings.ToLower(f.Name[:1]) + f.Name[1:]
		switch x := v.Interface().(type) {
		case state.Encryption:
			word += "=" + x.Key
		case *state.UserToken:
			word += "=" + x.ID()
		case []string, []uint64, []state.Grant, map[string]string:
			b, _ := json.Marshal(x) // these always encode
			word += "=" + string(b)
		default:
			if v.CanInt() || v.CanUint() || v.Kind() == reflect.Bool || v.Kind() == reflect.String {
				word += fmt.Sprint("=", x)
			}
		}
		words = append(words, word)
	}
	return strings.Join(words, " ")
}

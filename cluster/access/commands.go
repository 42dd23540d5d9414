package access

import (
	"cmp"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/audit"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/trust"
)

// commandIDBytesMax bounds a client's command id, which the map keeps for a while.
const commandIDBytesMax = 128

// needOf is the least that the proposer of a kind of command must be. For a client, grantsAllow
// decides further.
func needOf(kind state.CommandKind) Need {
	if i := slices.Index(state.UserRoles, kind.Role); i >= 0 {
		return Client + Need(i)
	}
	return Node
}

// Command says why a caller may not propose a command. For a user below an operator it sets the
// command's time, by which the map forgets the outcomes of other commands.
func (g *Gate) Command(m *state.Map, c *Caller, cmd *state.Command) error {
	kind, _ := cmd.Kind()
	need := needOf(kind)
	r, _ := g.Rights(m, c)
	manages := r.OfTenant() && kind.Tenants
	switch {
	case manages && len(cmd.ID) <= commandIDBytesMax:
		need = Client
	case cmd.OpenSess != nil && cmd.OpenSess.Holder.Node != state.NoNode,
		cmd.OpenRead != nil && cmd.OpenRead.Holder.Node != state.NoNode:
		need = Node
	case cmd.NodeOut != nil && cmd.NodeOut.Remove, cmd.RenewHostSecret != nil && cmd.RenewHostSecret.Host == "",
		cmd.EndOldSecrets != nil && cmd.EndOldSecrets.Host == "":
		need = Administrator
	case cmd.SetVDI != nil && len(cmd.SetVDI.Settings) > 0, // limits are among them
		cmd.SetVDI != nil && cmd.SetVDI.SetsFormerNames(), // other VDIs would join its mirror set
		cmd.CloseVDI != nil && cmd.CloseVDI.ByRule != 0,   // it would push the rule's snapshots out
		cmd.CloseSess != nil && cmd.CloseSess.Open != "", len(cmd.ID) > commandIDBytesMax:
		need = max(need, Operator)
	}
	r, err := g.Require(m, c, need)
	if c.Kind != trust.Node {
		cmd.By, cmd.Tenant = g.Name(c), ""
	}
	if err != nil || !r.Limited() {
		return err
	}
	cmd.Time = time.Now()
	if r.OfTenant() {
		cmd.By, cmd.Tenant = r.User.Name, r.User.Tenant
	}
	if !manages {
		return cmp.Or(grantsAllow(m, r.User, cmd), allowsPreconditions(r.User, cmd))
	}
	if err := m.CheckTenant(r.User, cmd); err != nil {
		return deny("%v", err)
	}
	return allowsPreconditions(r.User, cmd)
}

// allowsPreconditions refuses a precondition whose outcome would tell of another user's VDI, or
// would renew its ETag.
func allowsPreconditions(u *state.User, c *state.Command) error {
	for _, p := range c.If.List() {
		need := state.MayRead
		if p.IsETag() {
			need = state.MayWrite
		}
		if u.RightTo(p.Name) < need {
			return lacks(u, need, p.Name)
		}
	}
	return nil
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
	case c.ConfirmSess != nil:
		return ownsSession(m, u, c.ConfirmSess.Sess)
	case c.Replayed != nil:
		return ownsSession(m, u, c.Replayed.Sess)
	case c.AdvanceFill != nil:
		return ownsSession(m, u, c.AdvanceFill.Sess)
	case c.OfferHook != nil:
		return ownsSession(m, u, c.OfferHook.Sess)
	case c.Quiesced != nil:
		return ownsSession(m, u, c.Quiesced.Sess)
	case c.Thawed != nil:
		return ownsSession(m, u, c.Thawed.Sess)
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
	return deny("the client ID of user %s must begin with %s", u.Name, state.ClientOf(u.Name, ""))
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

// Describe is a command's entry for the audit log. It has no Kind if only its refusal matters.
func Describe(cmd *state.Command) audit.Entry {
	kind, args := cmd.Kind()
	v := reflect.ValueOf(args).Elem()
	e := audit.Entry{Kind: audit.Change, Action: cmp.Or(kind.AuditAction, kind.Name)}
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
	case kind.Routine:
		e.Kind = ""
	case cmd.GroupRollback != nil:
		var words []string
		for _, r := range cmd.GroupRollback.VDIs {
			e.VDIs, words = append(e.VDIs, address(r.Name, r.Snap)), append(words, details(reflect.ValueOf(r), true))
		}
		e.Detail = strings.TrimSpace(strings.Join(slices.Compact(words), " "))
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
		case state.Quota:
			word += "=" + strconv.Quote(x.String())
		case *state.UserToken:
			word += "=" + x.ID()
		case []string, *[]string, []uint64, []state.Grant, map[string]string:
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

package state

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Bounds of the table, which every node holds in memory.
const (
	usersMax      = 10000
	grantsMax     = 1000 // of one user
	userTokensMax = 100  // of one user
)

// SetUser creates, changes or deletes a user.
type SetUser struct {
	Name        string
	Create      bool       `json:",omitempty"`
	Delete      bool       `json:",omitempty"`
	Role        UserRole   `json:",omitempty"` // "": as it is
	AddToken    *UserToken `json:",omitempty"`
	DeleteToken string     `json:",omitempty"` // its id

	Tenant string `json:",omitempty" level:"4"` // of a new user
}

// SetGrants changes a user's grants. A grant replaces one of the same kind and pattern.
type SetGrants struct {
	User   string
	Grant  []Grant  `json:",omitempty"`
	Revoke []string `json:",omitempty"` // patterns
}

// SetPublic says what needs no credentials.
type SetPublic struct{ Metrics bool }

func (e *edit) setPublic(c *SetPublic) *Error {
	e.m.Access.PublicMetrics = c.Metrics
	return nil
}

var (
	userName = lazyPattern(`^[A-Za-z0-9][A-Za-z0-9._@-]{0,63}$`)
	tokenKey = lazyPattern(`^[0-9a-f]{64}$`)
)

// CheckUserName refuses a name that no user can have. The audit log uses the reserved ones.
func CheckUserName(name string) error {
	if !userName().MatchString(name) {
		return refuse(Invalid, "Invalid user name %.80q: use up to 64 letters, digits and . _ @ -", name)
	}
	if slices.Contains([]string{"root", "node", "local", "nobody", "anybody"}, name) {
		return refuse(Invalid, "Invalid user name %q: it is reserved", name)
	}
	return nil
}

// Check refuses a grant that could never apply.
func (g Grant) Check() error {
	disk, snap, narrow := strings.Cut(g.Pattern, ":")
	switch {
	case g.Mirror && (g.Write || CheckMirrorSet(strings.ReplaceAll(g.Pattern, "*", "x")) != nil):
		return refuse(Invalid, "Invalid pattern %.80q: name a mirror set, which cannot be granted for writing", g.Pattern)
	case narrow && (disk == "" || snap == ""):
		return refuse(Invalid, "Invalid pattern %.80q: use NAME or NAME:SNAPSHOT", g.Pattern)
	case narrow && g.Write:
		return refuse(Invalid, "Invalid pattern %.80q: snapshots can only be read", g.Pattern)
	}
	return checkWord("pattern", g.Pattern, "")
}

func noUser(name string) *Error {
	return refuse(Missing, "there is no user %.80q: `sheep access list` shows all", name)
}

func (e *edit) setUser(c *SetUser) *Error {
	u := User{Name: c.Name, Role: Client}
	switch old := e.m.Access.User(c.Name); {
	case c.Create && old != nil:
		return refuse(Exists, "user %s exists already", c.Name)
	case c.Create && len(e.m.Access.Users) >= usersMax:
		return refuse(Invalid, "there are %d users, more are not possible", usersMax)
	case c.Create:
		if err := CheckUserName(c.Name); err != nil {
			return asError(err)
		}
	case old == nil:
		return noUser(c.Name)
	case c.Delete:
		e.m.Access.Users = slices.DeleteFunc(slices.Clone(e.m.Access.Users), func(u *User) bool { return u == old })
		e.releaseSessions(func(s *Session) bool { return old.Owns(s.Client) })
		return nil
	default:
		u = *old
	}
	if c.Role != "" {
		if u.Role = c.Role; !slices.Contains(UserRoles, c.Role) {
			return refuse(Invalid, "Invalid role %.40q: use client, reader, operator or administrator", c.Role)
		}
	}
	if err := cmp.Or(e.joinTenant(&u, c), e.setTokens(&u, c)); err != nil {
		return err
	}
	e.putUser(&u)
	return nil
}

func (e *edit) setTokens(u *User, c *SetUser) *Error {
	deleted := func(t UserToken) bool { return t.ID() == c.DeleteToken }
	if c.DeleteToken != "" && !slices.ContainsFunc(u.Tokens, deleted) {
		return refuse(Missing, "user %s has no token %.40q: `sheep access token list` shows all", u.Name, c.DeleteToken)
	}
	u.Tokens = slices.DeleteFunc(slices.Clone(u.Tokens), deleted)
	if c.AddToken != nil && len(u.Tokens) >= userTokensMax && e.m.AtLevel(9) {
		u.dropExpiredToken(e.now)
	}
	switch t := c.AddToken; {
	case t == nil:
	case !tokenKey().MatchString(t.Key):
		return refuse(Invalid, "the hash of a token's key has 64 hexadecimal digits")
	case u.Token(t.Key) != nil:
		return refuse(Exists, "user %s has token %s already", u.Name, t.ID())
	case len(u.Tokens) >= userTokensMax:
		return refuse(Invalid, "user %s has %d tokens: delete one first", u.Name, userTokensMax)
	case normal(t.Until).IsZero() != t.Until.IsZero():
		return refuse(Invalid, "a token cannot end in the year %d", t.Until.Year())
	default:
		u.Tokens = append(u.Tokens, UserToken{Key: t.Key, Created: e.now, Until: normal(t.Until)})
	}
	return nil
}

// dropExpiredToken removes the token that expired first, if any has. The others stay until their
// places are needed: their holders are told why they are refused, and now is only a proposer's
// clock, which may be wrong.
func (u *User) dropExpiredToken(now time.Time) {
	first, end := -1, now
	for i, t := range u.Tokens {
		if !t.Until.IsZero() && t.Until.Before(end) {
			first, end = i, t.Until
		}
	}
	if first >= 0 {
		u.Tokens = slices.Delete(u.Tokens, first, first+1)
	}
}

func (e *edit) setGrants(c *SetGrants) *Error {
	old := e.m.Access.User(c.User)
	if old == nil {
		return noUser(c.User)
	}
	u := *old
	u.Grants = slices.Clone(u.Grants)
	drop := func(which func(Grant) bool) (found bool) {
		n := len(u.Grants)
		u.Grants = slices.DeleteFunc(u.Grants, which)
		return len(u.Grants) < n
	}
	for _, pattern := range c.Revoke {
		if !drop(func(g Grant) bool { return g.Pattern == pattern }) {
			return refuse(Missing, "user %s has no grant %.80q: name the pattern as `sheep access list` shows it", u.Name, pattern)
		}
	}
	for _, g := range c.Grant {
		if err := cmp.Or(asError(g.Check()), u.mayHold(g)); err != nil {
			return err
		}
		drop(func(old Grant) bool { return old.Pattern == g.Pattern && old.Mirror == g.Mirror })
		if u.Grants = append(u.Grants, g); len(u.Grants) > grantsMax {
			return refuse(Invalid, "a user has at most %d grants: use patterns such as 'web-*'", grantsMax)
		}
	}
	e.putUser(&u)
	return nil
}

// putUser stores a user, and ends the sessions that it has no right to any more.
func (e *edit) putUser(u *User) {
	a := &e.m.Access
	a.Users = slices.Clone(a.Users)
	if i, ok := a.userAt(u.Name); ok {
		a.Users[i] = u
	} else {
		a.Users = slices.Insert(a.Users, i, u)
	}
	e.releaseSessions(func(s *Session) bool {
		need := MayWrite
		if s.Read && !s.Heir && !s.Fills && !s.Pins {
			need = MayRead
		}
		return u.Owns(s.Client) && u.RightToVDI(e.old.VDI(s.Vid)) < need
	})
}

// keepsRights refuses a new name under which a user would lose its right to a disk that is open.
// Rights belong to names, so that user's guest would lose its disk.
func (e *edit) keepsRights(c *RenameVDI) *Error {
	m := e.m
	for _, s := range m.Sessions {
		v := m.VDI(s.Vid)
		if v.Name != c.Name || v.State == Deleted && !s.Fills {
			continue
		}
		renamed := *v
		renamed.Name = c.New
		for _, u := range m.Access.Users {
			if u.RightToVDI(&renamed) < u.RightToVDI(v) {
				return e.losesRight(u, c)
			}
		}
	}
	return nil
}

func (m *Map) checkAccess() error {
	for i, u := range m.Access.Users {
		if u == nil || i > 0 && m.Access.Users[i-1].Name >= u.Name || !slices.Contains(UserRoles, u.Role) {
			return fmt.Errorf("user %d is missing, out of order, or has no role", i)
		}
	}
	return nil
}

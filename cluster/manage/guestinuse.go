package manage

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// nameUnlock adds the way out to a refusal because of a guest's session. That can outlast the
// guest's use of the disk, since a server that was restarted cannot see an eject or the end of a
// block job. The refusal's own text is part of the cluster map, and so must not change.
func nameUnlock(now *state.Map, cmd *state.Command, err error) error {
	var refusal *state.Error
	if now == nil || !errors.As(err, &refusal) || refusal.Blocker != state.BlockerOther {
		return err
	}
	for _, replaced := range replacedBy(cmd) {
		v := now.Working(replaced)
		if v == nil {
			continue
		}
		users := now.UsersOf(v.Vid)
		if len(users) == 0 || !users[0].Pins && (users[0].Guest == "" || users[0].Heir) {
			continue
		}
		name := state.Quote(v.Name)
		if strings.HasPrefix(v.Name, "-") {
			name = "-- " + name
		}
		named, unused := *refusal, users[0].Guest+" no longer has the disk"
		if slices.ContainsFunc(users, func(s *state.Session) bool { return s.Guest != users[0].Guest }) {
			unused = fmt.Sprintf("none of the guests in `sheep vdi lock list %s` has the disk any more", name)
		}
		named.Text += fmt.Sprintf("; if %s, `sheep vdi lock unlock %s` frees the VDI", unused, name)
		return &named
	}
	return err
}

// replacedBy names the VDIs that a command would take from their guests.
func replacedBy(cmd *state.Command) (names []string) {
	switch {
	case cmd.DeleteVDI != nil && cmd.DeleteVDI.Snap == "":
		return []string{cmd.DeleteVDI.Name}
	case cmd.Rollback != nil:
		return []string{cmd.Rollback.Name}
	case cmd.PrepareRollback != nil:
		return []string{cmd.PrepareRollback.Name}
	case cmd.GroupRollback != nil:
		for _, one := range cmd.GroupRollback.VDIs {
			names = append(names, one.Name)
		}
	}
	return names
}

package manage

import (
	"errors"
	"fmt"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// nameUnlock adds the way out to a refusal because of a guest's session. That can outlast the
// guest's use of the disk, since a server that was restarted cannot see an eject or the end of a
// block job. The refusal's own text is part of the cluster map, and so must not change.
func nameUnlock(now *state.Map, err error) error {
	var refusal *state.Error
	if now == nil || !errors.As(err, &refusal) || refusal.Code != state.Busy {
		return err
	}
	for _, v := range now.VDIs {
		if !strings.HasPrefix(refusal.Text, "VDI "+v.Name+" is in use by ") {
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
		named := *refusal
		named.Text += fmt.Sprintf("; if %s no longer has the disk, `sheep vdi lock unlock %s` frees the VDI", users[0].Guest, name)
		return &named
	}
	return err
}

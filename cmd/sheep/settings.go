package main

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// settingWords say what each key of `cluster set` does.
var settingWords = map[string]string{
	"rebuild-after":  "a node that is down for this long is given up: its groups are given to others (a time like 90s, 10m, 1h30m; default 10m)",
	"resume-wait":    "groups all of whose members restarted wait this long for those that are not back, unless one that is surely has everything (a time; default 30s)",
	"recovery-speed": "most that a node copies to bring others up to date, in bytes a second (like 512K, 100M, 2G; default 100M)",
	"recovery-floor": "what such copying always gets, however busy clients are, in bytes a second (default 10M)",
	"collect-speed":  "objects a second that each node frees of what was deleted, at most (default 4K)",
	"scrub-speed":    "most that the weekly check of everything reads, in bytes a second and disk (default 10M; above that it never rests)",
	"scrub-floor":    "what that check always gets, in bytes a second and disk (default 1M)",
	"trash-time":     "deleted VDIs and snapshots, and what rollbacks replaced, can be brought back for this long; 0s empties the trash and turns it off (a time; default 24h)",
	"min-copies":     "writes wait while fewer copies are in sync; 1 lets a lone survivor take writes, which then have no second copy (default 1 for 1 or 2 copies, else 2)",
}

// settingsHelp is what `cluster set -h` says of keys and values.
func settingsHelp() string {
	var b strings.Builder
	b.WriteString("It counts at once, on all nodes, and is kept. The value \"default\" takes it back. `sheep cluster info --json` shows all.\n")
	for _, key := range state.SettingKeys {
		fmt.Fprintf(&b, "\n%s: %s", key, settingWords[key])
	}
	return b.String()
}

// doubtMinCopies warns before min-copies is set to a value that is unsafe for some pool.
func (s *shell) doubtMinCopies(c *cli.Context, value string) error {
	n, err := strconv.Atoi(value)
	if err != nil || n < 1 {
		return nil // "default" is safe, and the cluster refuses the rest
	}
	return s.withStatus(c, func(st *admin.Status) error {
		if st.Levels == nil || st.Levels.Now < 3 {
			return nil // the cluster refuses it
		}
		for i := range st.Pools {
			st.Pools[i].MinCopies = n
		}
		return s.doubt(c, st.MinCopiesWarning())
	})
}

// trashClockLag is how much of an item's age the trash clock may not have counted yet: two steps.
const trashClockLag = 10 * time.Minute

// confirmTrashTime asks before trash-time becomes so short that items in the trash expire.
func (s *shell) confirmTrashTime(c *cli.Context, value string) error {
	keep, err := time.ParseDuration(value)
	if value == "default" {
		keep = state.DefaultTrashTime
	} else if err != nil || keep < 0 {
		return nil // the cluster refuses it
	}
	var m *state.Map
	err = s.ask(c, func(ctx context.Context, a *admin.Client) (err error) {
		if m, err = a.Map(ctx); err != nil {
			return fmt.Errorf("Failed to set trash-time to %s: %w", value, err)
		}
		return nil
	})
	if err != nil || keep >= m.Settings.TrashTime {
		return err
	}
	items, expired := m.Trash(), 0
	for _, it := range items {
		t := it.Last().Trash
		if age := m.Settings.TrashTime - m.TrashLeft(t); max(age, min(time.Since(t.Time), age+trashClockLag)) >= keep {
			expired++
		}
	}
	if expired == 0 {
		return nil
	}
	return s.confirm(c, fmt.Sprintf("This destroys the items that have been in the trash for %s or longer: %d of %d. "+
		"`sheep vdi list --trash` shows them.", timeLeft(keep), expired, len(items)))
}

// warnOfStalledGroups warns if min-copies now asks for more copies than some groups have.
func (s *shell) warnOfStalledGroups(c *cli.Context) error {
	return s.ask(c, func(ctx context.Context, a *admin.Client) error {
		m, err := a.Map(ctx)
		if err != nil {
			return nil // the setting has been changed all the same
		}
		if h := admin.HealthOf(m); h.Stalled > 0 {
			fmt.Fprintf(s.err, "Warning: writes to %d of %d groups wait until they have enough copies in sync\n", h.Stalled, h.Groups)
		}
		return nil
	})
}

// withStatus calls f with the cluster's status, outside the time limit of the request.
func (s *shell) withStatus(c *cli.Context, f func(*admin.Status) error) error {
	var st admin.Status
	err := s.ask(c, func(ctx context.Context, a *admin.Client) (err error) {
		st, err = a.Status(ctx)
		return err
	})
	if err != nil {
		return err
	}
	return f(&st)
}

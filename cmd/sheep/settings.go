package main

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// settingWords say what each key of `cluster set` does.
var settingWords = map[string]string{
	"rebuild-after":  "how long a node may be down before its data is rebuilt on other nodes (a time like 90s, 10m, 1h30m or 2d; default 10m)",
	"resume-wait":    "how long a group whose members all restarted waits for the missing ones, unless a member that is back has every write (a time; default 30s)",
	"recovery-speed": "maximum rate at which a node resyncs others, in bytes per second (like 512K, 100M, 2G; default 100M)",
	"recovery-floor": "rate that a resync gets however busy the clients are, in bytes per second (default 10M)",
	"collect-speed":  "maximum number of deleted objects that each node frees per second (default 4K)",
	"scrub-speed":    "maximum rate of the weekly scrub, in bytes per second and drive (default 10M; at a higher rate the scrub runs continuously)",
	"scrub-floor":    "rate that the scrub gets however busy the clients are, in bytes per second and drive (default 1M)",
	"trash-time":     "how long deleted VDIs and snapshots, and data replaced by rollbacks, can be restored; 0s empties and disables the trash (a time; default 24h)",
	"placement":      "what decides a node's share of the data: capacity (the size of its drives, evened out by the balancer) or vnodes (default capacity; upgraded clusters keep vnodes)",
	"fill-limit":     "how full rebuilds, rebalancing and alter-copy may make a drive; the rest is left to guests (a percentage from 50 to 99; default 90)",
	"encode-after":   "how long data of VDIs with an erasure code or compression rests before it is encoded (a time; default 1h)",
	"min-copies":     "writes wait while fewer copies are in sync; 1 lets a lone survivor take writes, which then have no second copy (default 1 for 1 or 2 copies, else 2)",
}

// settingsHelp is what `cluster set -h` says of keys and values.
func settingsHelp() string {
	text := "A setting takes effect at once on all nodes, and survives restarts. The value \"default\" resets it.\n"
	for _, key := range state.SettingKeys {
		text += fmt.Sprintf("\n%s: %s", key, settingWords[key])
	}
	return text
}

func (s *shell) clusterSetCommand() *command {
	return &command{Command: cli.Command{Name: "set", Usage: "change a setting of the running cluster, or list them", Description: settingsHelp(), Flags: withAsk(forceFlag),
		Action: s.clusterSet},
		Topic: "Setup", OwnCount: true,
		Args: []argument{{Name: "KEY", Help: "one of the settings above; KEY=VALUE works too", Kind: cmdline.Size, Complete: cmdline.Source{Words: clusterSettingKeys}, Optional: true},
			{Name: "VALUE", Help: "the new value, or default", Kind: cmdline.Size, Complete: cmdline.OneOf("default"), Optional: true}},
		Examples: []string{"sheep cluster set recovery-speed 200M", "sheep cluster set rebuild-after default"}}
}

func (s *shell) clusterSet(c *cli.Context) error {
	if first := c.Args().First(); c.NArg() > 1 && strings.Contains(first, "=") {
		return usagef("%s changes one setting at a time: begin with `%[1]s %s`", c.Command.HelpName, state.Quote(first))
	}
	if err := arguments(c, "[KEY]", "[VALUE]"); err != nil {
		return err
	}
	r := manage.ConfigureRequest{Key: c.Args().Get(0), Value: c.Args().Get(1)}
	switch c.NArg() {
	case 0:
		return s.listClusterSettings(c)
	case 1:
		var ok bool
		if r.Key, r.Value, ok = strings.Cut(r.Key, "="); !ok {
			return arguments(c, "KEY", "VALUE")
		}
	}
	now, err := call(s, c, fmt.Sprintf("Failed to set %s to %s", r.Key, r.Value), (*manage.Client).Configure, r)
	if h := now.Health; r.Key == "min-copies" && h.Stalled > 0 {
		fmt.Fprintf(s.err, "Warning: writes to %d of %d groups wait until they have enough copies in sync\n", h.Stalled, h.Groups)
	}
	return err
}

func (s *shell) listClusterSettings(c *cli.Context) error {
	m, err := request(s, c, "Failed to read the settings", (*manage.Client).Map)
	if err != nil {
		return err
	}
	if !m.Formatted() {
		return state.ErrUnformatted
	}
	return s.printSettings(c, clusterSettings(m, style(c) == output.Text))
}

// clusterSettings returns the values in force, as `cluster set` takes them.
func clusterSettings(m *state.Map, withUnits bool) map[string]string {
	speed := func(n, normal int64) string {
		n, unit := cmp.Or(n, normal), ""
		for larger := "KMGTP"; withUnits && larger != "" && n%1024 == 0; larger = larger[1:] {
			n, unit = n/1024, larger[:1]
		}
		return strconv.FormatInt(n, 10) + unit
	}
	duration := func(d time.Duration) string {
		if d%time.Minute != 0 { // units.Duration would drop the seconds
			return d.String()
		}
		return units.Duration(d)
	}
	s, d := m.Settings, state.DefaultSettings()
	values := map[string]string{
		"rebuild-after":  duration(s.RebuildAfter),
		"resume-wait":    duration(s.ResumeWait),
		"recovery-speed": speed(s.RecoverySpeed, d.RecoverySpeed),
		"recovery-floor": speed(s.RecoveryFloor, d.RecoveryFloor),
		"scrub-speed":    speed(s.ScrubSpeed, d.ScrubSpeed),
		"scrub-floor":    speed(s.ScrubFloor, d.ScrubFloor),
		"collect-speed":  speed(s.CollectSpeed, d.CollectSpeed),
	}
	if pool := m.Pool(m.DefaultPool); pool != nil {
		values["min-copies"] = strconv.Itoa(pool.MinCopies)
		values["trash-time"] = duration(s.TrashTime)
		values["placement"] = cmp.Or(s.Placement, state.ByVNodes)
		values["fill-limit"] = strconv.Itoa(s.FillLimitPercent())
		values["encode-after"] = duration(s.EncodeDelay())
	}
	return values
}

func (s *shell) defaultCopiesCommand() *command {
	return &command{Command: cli.Command{Name: "alter-copy", Usage: "change the number of copies, the code, the compression or the drive class that new VDIs get",
		Action: s.defaultCopies, Flags: withAsk(
			copiesFlagOr("unchanged"), compressFlag, newClassFlag, forceFlag)},
		Topic: "Setup", Examples: []string{"sheep cluster alter-copy --copies 2"}}
}

func (s *shell) defaultCopies(c *cli.Context) error {
	if !c.IsSet("copies") && !c.IsSet("class") && !c.IsSet("compress") {
		return usagef("%s: specify %s", c.Command.HelpName, redundancyOptions)
	}
	keep, err := copiesOption(c)
	if err != nil {
		return err
	}
	change := manage.DefaultCopiesRequest{Copies: keep.copies, Code: keep.code, Compress: keep.compress, Class: c.String("class")}
	r, err := call(s, c, "Failed to change the copies of new VDIs", (*manage.Client).SetDefaultCopies, change)
	if err == nil && s.dog {
		fmt.Fprintf(s.err, "The cluster's redundancy level is set to %s, the old one was %d.\n", r.Short(r.Copies), r.Previous)
	} else if err == nil {
		s.inform(c, "New VDIs get %s. `sheep vdi alter-copy` changes existing VDIs.\n", r.Redundancy(r.Copies)+manage.OnDrives(r.Class))
	}
	return err
}

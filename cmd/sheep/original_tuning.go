package main

import (
	"context"
	"math"
	"math/big"
	"strconv"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// The original throttles a recovery to so many objects in so many milliseconds. That is a rate, and
// we keep it as the setting recovery-speed.
const (
	objectPerMillisecond = 1000 * objectBytes // in bytes per second
	throttleSpeedMax     = 1 << 50            // the most that the setting takes
)

// originalRecovery has subcommands, of which info is the default.
func (s *shell) originalRecovery(c *cli.Context) error {
	switch word := c.Args().First(); {
	case word == "set-throttle" && c.NArg() == 3:
		speed, err := throttleSpeed(c.Args().Get(1), c.Args().Get(2))
		if err != nil {
			return err
		}
		return perform(s, c, "Failed to set the throttle", (*manage.Client).Configure, manage.ConfigureRequest{Key: "recovery-speed", Value: speed})
	case word == "get-throttle" && c.NArg() == 1:
		st, err := request(s, c, "", (*manage.Client).Status)
		if err == nil {
			objects, interval := throttleOf(st.Settings.RecoverySpeed)
			s.printf("max (%d), interval (%d)\n", objects, interval)
		}
		return err
	case word == "" || word == "info":
		return s.originalRecoveryInfo(c)
	}
	return usagef("Usage: %s [info | get-throttle | set-throttle MAX INTERVAL]", c.Command.HelpName)
}

// throttleSpeed returns the value of recovery-speed. Two zeros end the throttle.
func throttleSpeed(maxText, intervalText string) (string, error) {
	objects, err := strconv.ParseUint(maxText, 10, 32)
	if err != nil {
		return "", usagef("Invalid max (%s)", maxText)
	}
	switch interval, err := strconv.ParseUint(intervalText, 10, 63); {
	case err != nil:
		return "", usagef("Invalid interval (%s)", intervalText)
	case objects == 0 && interval == 0:
		return "default", nil
	case objects == 0 || interval == 0:
		return "", usagef("Invalid interval max (%d), interval (%d)", objects, interval)
	default:
		return strconv.FormatUint(min(max(objects*objectPerMillisecond/interval, 1), throttleSpeedMax), 10), nil
	}
}

// throttleOf returns the throttle with the fewest objects that gives this speed.
func throttleOf(speed int64) (objects, interval int64) {
	if speed <= 0 || speed == state.DefaultSettings().RecoverySpeed {
		return 0, 0
	}
	for objects = 1; objects <= 1000; objects++ { // throttleSpeed has rounded down
		if interval = objects * objectPerMillisecond / speed; interval > 0 && objects*objectPerMillisecond/interval == speed {
			return objects, interval
		}
	}
	exact := big.NewRat(speed, objectPerMillisecond)
	return exact.Num().Int64(), exact.Denom().Int64()
}

// originalVNodes changes the share of the node that is contacted.
func (s *shell) originalVNodes(c *cli.Context) error {
	vnodes, err := strconv.ParseUint(c.Args().First(), 10, 16)
	if err != nil || vnodes == 0 {
		return usagef("Invalid number of vnodes '%s': must be an integer between 1 and %d", c.Args().First(), math.MaxUint16)
	}
	if err := oneNode(c); err != nil {
		return err
	}
	return s.send(c, "Failed to execute request", func(m *manage.Client, ctx context.Context) error { return m.SetVNodes(ctx, int(vnodes)) })
}

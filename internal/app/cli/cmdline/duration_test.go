package cmdline

import (
	"io"
	"strings"
	"testing"
	"time"

	"github.com/urfave/cli/v2"
)

func TestDurationFlagsAcceptDays(t *testing.T) {
	run := func(line string) (own, sub time.Duration, err error) {
		app := Build(&cli.App{Writer: io.Discard}, &Command{Command: cli.Command{Flags: []cli.Flag{&cli.DurationFlag{Name: "own", Value: time.Minute}}},
			Below: []*Command{{Command: cli.Command{Name: "sub", Flags: []cli.Flag{&cli.DurationFlag{Name: "for", Aliases: []string{"f"}}},
				Action: func(c *cli.Context) error {
					own, sub = c.Duration("own"), c.Duration("for")
					return nil
				}}}}}, nil)
		err = app.Run(strings.Fields(line))
		return own, sub, err
	}
	if own, sub, err := run("p --own 2d sub -f 1d12h"); err != nil || own != 48*time.Hour || sub != 36*time.Hour {
		t.Errorf("got %v and %v, %v", own, sub, err)
	}
	if own, sub, err := run("p sub"); err != nil || own != time.Minute || sub != 0 {
		t.Errorf("the defaults are %v and %v, %v", own, sub, err)
	}
	if _, _, err := run("p sub --for 1w"); err == nil || !strings.Contains(err.Error(), "7d") {
		t.Errorf("the error does not show the syntax: %v", err)
	}
}

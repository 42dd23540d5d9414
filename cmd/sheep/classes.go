package main

import (
	"fmt"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
)

var (
	classFlag    = &cli.StringFlag{Name: "class", DefaultText: "the cluster's default", Usage: "keep the data on drives of this `CLASS`, such as ssd; any: on all drives"}
	newClassFlag = &cli.StringFlag{Name: "class", DefaultText: "unchanged", Usage: classFlag.Usage}
)

// checkClassOption refuses a --class that cannot be the name of a class.
func checkClassOption(c *cli.Context) error {
	if err := state.CheckClassName(c.String("class")); err != nil && c.IsSet("class") {
		return usagef("%v", err)
	}
	return nil
}

func (s *shell) nodeDiskClassCommand() *command {
	return &command{Command: cli.Command{Name: "class", Usage: "change the class of a drive; VDIs with another class move off it", Flags: withAsk(), Action: s.nodeDiskClass},
		Args:     []argument{driveArg, {Name: "CLASS", Help: "a drive class, such as ssd or hdd; default restores the detected one", Complete: cmdline.Nothing}},
		Examples: []string{"sheep node disk class /mnt/disk2 nvme -a 10.0.0.2"}}
}

func (s *shell) nodeDiskClass(c *cli.Context) error {
	_, d, err := s.driveArgument(c)
	if err != nil {
		return err
	}
	return s.setDriveClass(c, d, c.Args().Get(1))
}

func (s *shell) setDriveClass(c *cli.Context, d *manage.Disk, class string) error {
	return perform(s, c, fmt.Sprintf("Failed to give drive %s the class %s", d.Path, class), (*manage.Client).SetDriveClass, manage.DriveClassRequest{Drive: d.ID, Class: class})
}

func (s *shell) describePlacement(st *manage.Status) {
	for _, short := range st.Shortages {
		s.printf("Space missing: %s\n", short.Text())
	}
	if p := st.Placement; p != nil && p.Gain != nil {
		s.printf("Placement: %s\n", p.Gain.Text())
	}
}

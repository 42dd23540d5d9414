package main

import (
	"cmp"
	"context"
	"fmt"
	"os"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/aside"
	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/units"
	"github.com/sheepdog-go/sheepdog/vdi"
)

func (s *shell) vdiRecoverCommand() *command {
	return &command{Command: cli.Command{Name: "recover", Usage: "replace unreadable blocks with older ones that a node has set aside", Flags: withAsk(forceFlag),
		Action: s.vdiRecover},
		Topic: "Storage and encryption", Args: []argument{vdiArg, {Name: "DIR", Help: "the directory that the finding blocks-set-aside names", Complete: cmdline.Dirs}},
		Examples: []string{"sheep vdi recover vm1 /var/lib/sheepdog/aside"}}
}

func (s *shell) vdiRecover(c *cli.Context) error {
	name, dir := c.Args().Get(0), c.Args().Get(1)
	failed := func(err error) error { return fmt.Errorf("Failed to recover blocks of VDI %s: %w", name, err) }
	if _, err := s.find(c, name, ""); err != nil {
		return failed(err)
	}
	if _, err := os.ReadDir(dir); err != nil {
		return failed(fmt.Errorf("%w; run this as root on the machine that `sheep status --all` names", err))
	}
	if err := s.confirm(c, "This replaces the unreadable blocks of "+name+" with those of an older copy, which may be outdated."); err != nil {
		return err
	}
	bars := bars{s: s}
	r := aside.Recovery{Files: os.DirFS(dir), Report: func(done, total uint64) { bars.report("recovering", done, total) }}
	err := s.withClient(c, func(ctx context.Context, cl *client.Client, _ proposer) (err error) {
		defer bars.end()
		if r.VDI, r.Map, err = cl.Lookup(ctx, name, ""); err != nil {
			return err
		}
		opening, cancel := context.WithTimeout(ctx, connectTimeout)
		defer cancel()
		d, err := cl.Open(opening, name, "", client.OpenOptions{Ciphertext: true})
		if err != nil {
			return err
		}
		r.Disk = vdi.NewStream(ctx, d)
		err = r.Run()
		closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
		defer cancel()
		return cmp.Or(err, d.Close(closing))
	})
	if err == nil && r.Written+r.Readable+len(r.Corrupt) == 0 {
		err = fmt.Errorf("%s has no blocks of it", dir)
	}
	if err != nil {
		return failed(err)
	}
	s.printf("Replaced %s of %s, and left %d alone that it can read.\n", units.Count(r.Written, "block", "blocks"), name, r.Readable)
	if r.Written > 0 {
		s.printf("Check the file system in its guest.\n")
	}
	if len(r.Corrupt) > 0 {
		return failed(fmt.Errorf("skipped %s: %w", units.Count(len(r.Corrupt), "file", "files"), r.Corrupt[0]))
	}
	return nil
}

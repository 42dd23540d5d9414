package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket"
	"github.com/sheepdog-go/sheepdog/vdi/crypt"
	"github.com/sheepdog-go/sheepdog/vdi/fill"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

func (s *shell) backupChangeKeyCommand() *command {
	return &command{Command: cli.Command{Name: "change-key", Usage: "change the key of an encrypted archive", Action: s.backupChangeKey,
		Description: "No backup is written again. The old key stops opening the archive, unless object lock still protects its copy of the data key.",
		Flags:       withAsk(withArchive(&cli.StringFlag{Name: "new-key-file", TakesFile: true, Usage: "`PATH` of the new key (required)"})...)},
		Args: []argument{archiveArg}, Examples: []string{"sheep backup change-key /mnt/backup --archive-key-file old.key --new-key-file new.key"}}
}

func (s *shell) backupChangeKey(c *cli.Context) error {
	if archiveKeyFile(c) == "" || c.String("new-key-file") == "" {
		return usagef("%s: name the present key with --%s, and the new one with --new-key-file", c.Command.HelpName, archiveKeyOption)
	}
	if err := s.changeArchiveKey(c, c.Args().First()); err != nil {
		return fmt.Errorf("Failed to change the key of %s: %w", c.Args().First(), err)
	}
	return nil
}

func (s *shell) changeArchiveKey(c *cli.Context, target string) error {
	key, err := crypt.Source{Path: c.String("new-key-file")}.Key(c.Context, "")
	if err != nil {
		return err
	}
	if !inBucketLayout(target) {
		if _, err := s.readArchive(c, target); err != nil {
			return err
		}
		return bucket.ErrNotEncrypted
	}
	b, err := s.openBucket(c, target, bucket.Modify)
	if err != nil {
		return err
	}
	defer b.Close(c.Context) // without --lock it has nothing to report
	earlierOpens, err := b.ChangeKey(c.Context, key)
	if errors.Is(err, bucket.ErrSameKey) {
		return err
	} else if err != nil {
		return fmt.Errorf("%w; keep both keys, and repeat the command", err)
	}
	s.printf("The archive now has key %s\n", key)
	if earlierOpens {
		s.backupWarning("the old key still opens the archive until its object lock ends; the first run with the new key after that removes it")
	}
	if archive.HasHolds(c.Context, b) {
		if err := s.renameKeyOfFills(c, target); err != nil {
			s.backupWarning(fmt.Sprintf("the status may name the old key in the commands that continue restores from this archive: %v", err))
		}
	}
	return nil
}

// renameKeyOfFills has the commands that continue restores from an archive name its new key.
func (s *shell) renameKeyOfFills(c *cli.Context, target string) error {
	return s.withClient(c, func(ctx context.Context, cl *client.Client, propose proposer) (err error) {
		for _, layer := range cl.Map().Fills() {
			if f := layer.Fill; f.Backup != "" && strings.TrimSuffix(f.Source, "/") == strings.TrimSuffix(absolute(target), "/") {
				rest := slices.DeleteFunc(slices.Clone(f.Options), func(o string) bool { return strings.HasPrefix(o, "--"+archiveKeyOption+"=") })
				err = cmp.Or(err, fill.SetOptions(ctx, staging.On(cl, propose), layer, append(fileOption(archiveKeyOption, c.String("new-key-file")), rest...)))
			}
		}
		return err
	})
}

package main

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/units"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket"
)

const (
	holdsUnasked = "the cluster cannot tell which backups its restores need"
	holdsIgnored = " A restore that still needs them can never be completed."
)

func (s *shell) backupDeleteCommand() *command {
	return &command{Command: cli.Command{Name: "delete", Usage: "delete a VDI's or a cluster's backups from a directory or S3", Action: s.backupDelete,
		Description: "Deleted backups are lost permanently. Runs do not need damaged backups to be deleted, and their intact parts can still be served. " +
			"With --cluster, the command takes any number of names, patterns or folders, and lists what it would delete. " +
			"That is the cluster's backups since another cluster restored its VDIs. If there are none, it is the earlier ones that the retention rule no longer keeps. " +
			"The backups of VDIs that no other cluster has are deleted only if no other VDIs are selected.",
		Flags: withAsk(withArchive(&cli.StringFlag{Name: "at", DefaultText: "all", Usage: "delete only the backup of exactly this `TIME`"},
			&cli.BoolFlag{Name: "damaged", Usage: "delete only backups that are known to be damaged or missing; without NAME, data that belongs to no backup"},
			&cli.StringFlag{Name: "cluster", Usage: "delete backups of the cluster whose ID begins with `ID`, which is no longer in use"},
			&cli.BoolFlag{Name: "held", Usage: "also delete backups that are being read; a restore with --now loses its missing data"}, forceFlag)...)},
		Args: []argument{archiveArg, optional(archivedArg)}, OwnCount: true,
		Examples: []string{"sheep backup delete s3://backups/sheep db-old", "sheep backup delete /mnt/backup --cluster 7c1e"}}
}

func (s *shell) backupDelete(c *cli.Context) error {
	target, name := c.Args().Get(0), c.Args().Get(1)
	at, err := moment(c)
	switch {
	case err != nil:
		return usagef("%s: %v", c.Command.HelpName, err)
	case c.IsSet("cluster") && (c.IsSet("at") || c.Bool("damaged")):
		return usagef("%s: --cluster takes neither --at nor --damaged", c.Command.HelpName)
	case c.IsSet("cluster") && c.String("cluster") == "":
		return usagef("%s: --cluster needs an ID, which `sheep backup list` shows", c.Command.HelpName)
	case c.IsSet("cluster") && c.NArg() > 0:
		if err := s.deleteCluster(c, target, c.Args().Tail()); err != nil {
			return fmt.Errorf("Failed to delete from %s: %w", target, accessOf(c).Direct(err))
		}
		return nil
	case c.NArg() == 1 && c.Bool("damaged") && !c.IsSet("at") && inBucketLayout(target):
		return s.deleteOrphans(c, target)
	case c.NArg() != 2:
		return arguments(c, "TARGET", "NAME")
	case name == "":
		return usagef("%s: NAME must not be empty", c.Command.HelpName)
	}
	a, err := s.readArchive(c, target)
	if err != nil {
		return err
	}
	key, err := archive.OnlyFolder(a, name)
	if err != nil {
		return fmt.Errorf("Failed to delete from %s: %w", target, err)
	}
	noun, oneTime, onlyDamaged := "backup", c.IsSet("at"), c.Bool("damaged")
	if onlyDamaged {
		noun = "damaged backup"
	}
	what, none := "all "+noun+"s", "no "+noun
	if oneTime {
		what, none = "the "+noun+" of "+at.UTC().Format(archive.Stamp), none+" of exactly that time"
	}
	selected := func(taken time.Time, damaged bool) bool {
		return (!oneTime || at.Equal(taken)) && (!onlyDamaged || damaged)
	}
	question := fmt.Sprintf("This permanently deletes %s in the folder %s/ of %s.", what, key, target)
	m := s.mapIfAny(c, holdsUnasked)
	a.(archive.Deleter).SetHolds(archive.HoldOptions{Cluster: m})
	switch err := a.(archive.Deleter).CheckUnheld(c.Context, key, selected); {
	case errors.Is(err, archive.ErrHeld) && c.Bool("held"):
		question += holdsIgnored
	case err != nil:
		return fmt.Errorf("Failed to delete from %s: %w", target, accessOf(c).Direct(err))
	}
	if err := s.confirm(c, question); err != nil {
		return err
	}
	err = s.writeArchive(c, target, false, func(t archive.Target) error {
		b := t.(archive.Deleter)
		if m != nil {
			m = s.mapIfAny(c, holdsUnasked) // again: a restore may have begun during the question
		}
		b.SetHolds(archive.HoldOptions{IgnoreHolds: c.Bool("held"), Cluster: m})
		deleted, locked, err := b.Delete(c.Context, key, selected)
		switch {
		case err != nil:
			return err
		case locked > 0:
			return fmt.Errorf("deleted %s; object lock still protects %d", backups(deleted), locked)
		case deleted == 0:
			return fmt.Errorf("%s has %s: %w", name, none, fs.ErrNotExist)
		}
		s.printf("Deleted %s\n", backups(deleted))
		return nil
	})
	if err != nil {
		return fmt.Errorf("Failed to delete from %s: %w", target, accessOf(c).Direct(err))
	}
	return nil
}

func (s *shell) deleteOrphans(c *cli.Context, target string) error {
	if err := s.confirm(c, fmt.Sprintf("This permanently deletes the data in %s that belongs to no listed backup.", target)); err != nil {
		return err
	}
	var bytes int64
	b, err := s.openBucket(c, target, bucket.Modify)
	if err == nil {
		bytes, err = b.RemoveOrphans(c.Context)
		err = cmp.Or(err, b.Close(c.Context))
	}
	if err != nil {
		return fmt.Errorf("Failed to delete from %s: %w", target, err)
	}
	s.printf("Gave up %s of data\n", units.Human(uint64(bytes)))
	return nil
}

// deleteCluster shows what it would delete of one cluster's backups, asks, and deletes no others.
func (s *shell) deleteCluster(c *cli.Context, target string, names []string) error {
	a, err := s.readArchive(c, target)
	if err != nil {
		return err
	}
	shown, err := archive.PlanDeletion(c.Context, a, c.String("cluster"), names)
	if err != nil {
		return err
	}
	s.showDeletion(a, shown)
	if shown.Count() == 0 {
		text := "there is nothing to delete of cluster " + shown.Cluster
		if command := shown.WholeFolder(a); command != "" {
			text += "; to give up that history too, delete its folder, as with " + command
		}
		return &coded{exitMissing, text}
	}
	question := fmt.Sprintf("Of cluster %s, this permanently deletes %s.", shown.Cluster, shown.What())
	m := s.mapIfAny(c, holdsUnasked)
	if m != nil && backup.ClusterOf(m.Cluster) == shown.Cluster {
		question += " That cluster is still running."
	}
	a.(archive.Deleter).SetHolds(archive.HoldOptions{Cluster: m})
	switch err := shown.CheckUnheld(c.Context, a); {
	case errors.Is(err, archive.ErrHeld) && c.Bool("held"):
		question += holdsIgnored
	case err != nil:
		return err
	}
	if err := s.confirm(c, question); err != nil {
		return err
	}
	return s.writeArchive(c, target, false, func(t archive.Target) error {
		if m != nil {
			m = s.mapIfAny(c, holdsUnasked) // again: a restore may have begun during the question
		}
		t.(archive.Deleter).SetHolds(archive.HoldOptions{IgnoreHolds: c.Bool("held"), Cluster: m})
		now, err := archive.PlanDeletion(c.Context, t.(archive.Archive), shown.Cluster, names)
		if err != nil {
			return err
		}
		if !shown.Includes(now) {
			return errors.New("a run has changed the archive meanwhile, and nothing was deleted: repeat the command")
		}
		var failed []error
		err = now.Do(c.Context, t.(archive.Archive), func(key string, deleted, locked int, err error) {
			s.printf("%s/: deleted %s\n", key, backups(deleted))
			s.out.Flush() // a merge may take hours
			if err == nil && locked > 0 {
				err = fmt.Errorf("object lock still protects %s: repeat the command when that has ended", backups(locked))
			}
			if errors.Is(err, archive.ErrUnmerged) {
				err = fmt.Errorf("%w; %s", err, backupRemedy(err))
			}
			if err != nil {
				failed = append(failed, fmt.Errorf("%s/: %w", key, err))
			}
		})
		return cmp.Or(inOneLine(failed), err)
	})
}

// showDeletion lists a cluster's backups by folder, and says why some stay.
func (s *shell) showDeletion(a archive.Archive, d *archive.ClusterDeletion) {
	defer s.out.Flush()
	if len(d.Parts) == 0 {
		return
	}
	t := output.NewTable(output.Column{Title: "Folder", Width: 8}, output.Column{Title: "Delete", Right: true},
		output.Column{Title: "Oldest", Optional: true}, output.Column{Title: "Newest", Optional: true}, output.Column{Title: "Keep", Right: true})
	var history bool
	var unshared []string
	for _, part := range d.Parts {
		oldest, newest := "", ""
		if n := len(part.Goes); n > 0 {
			oldest, newest = part.Goes[0].Head.Taken.UTC().Format(archive.Stamp), part.Goes[n-1].Head.Taken.UTC().Format(archive.Stamp)
		}
		t.Row(part.Folder.Key+"/", fmt.Sprint(len(part.Goes)), oldest, newest, fmt.Sprint(len(part.Stays)))
		history = history || part.Shared && len(part.Stays) > 0
		if !part.Shared && len(part.Stays) > 0 {
			unshared = append(unshared, part.Folder.Key+"/")
		}
	}
	t.Write(s.out)
	if history {
		s.printf("The kept backups are the history of VDIs that another cluster has restored.\n")
	}
	if len(unshared) > 0 {
		s.printf("VDIs that no other cluster has keep their backups, unless you name only those: %s\n", d.Suggest(a, unshared))
	}
	if older := d.Setbacks(); len(older) > 0 {
		var names []string
		for _, p := range older {
			names = append(names, p.Head.Disk)
		}
		s.printf("This deletes the newest backups of %s. For %s, the other clusters have only data up to %s.\n",
			units.Some(names, namesShown), names[0], older[0].Head.Taken.UTC().Format(archive.Stamp))
	}
}

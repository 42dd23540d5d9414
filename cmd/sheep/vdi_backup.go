package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"strings"

	"github.com/urfave/cli/v2"
	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/durable"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/image"
)

// partSuffix marks a file that is not whole yet.
const partSuffix = ".part"

func (s *shell) vdiBackupCommand() *command {
	return &command{Command: cli.Command{Name: "backup", Usage: "write one snapshot, or its changes, to a file (regular backups: sheep backup)", Action: s.vdiBackup,
		Flags: withAsk(snapshotFlag,
			&cli.StringFlag{Name: "from", Aliases: []string{"F"}, Usage: "only the changes since snapshot `FROM`"})},
		Topic: "Data in and out", Args: []argument{snapshotArg, {Name: "FILE", Help: "the file to write (default: stdout)", Complete: cmdline.Files, Optional: true}},
		Values:   values{"snapshot": cmdline.Snapshots, "from": cmdline.Snapshots},
		Examples: []string{"sheep vdi backup vm1 -s monday full.bak", "sheep vdi backup vm1 -s tuesday --from monday changes.bak"}}
}

func (s *shell) vdiBackup(c *cli.Context) error {
	name, file := c.Args().Get(0), c.Args().Get(1)
	snap, from := c.String("snapshot"), c.String("from")
	if snap == "" {
		return accessOf(c).Direct(usagef("%s: choose a snapshot of %s with -s; %s takes one", c.Command.HelpName, name,
			backup.Suggest("vdi snapshot", []string{name}, "-s", "TAG")))
	}
	toStdout := file == "" || file == "-" || isStream(file, "/dev/stdout", 1)
	if toStdout && terminal(s.stdout) {
		return usagef("%s: refusing to write a backup to a terminal: name a file, or redirect the output", c.Command.HelpName)
	}
	piped := retyped(c, []string{name})
	if !toStdout {
		if err := s.checkNewFile(file, piped); err != nil {
			return fmt.Errorf("Failed to back up %s: %s: %w", name, file, err)
		}
	}
	if _, err := s.find(c, name, snap); err != nil {
		return err
	}
	if disk, tag, _ := strings.Cut(s.resolveAt(c, from), ":"); tag != "" {
		if _, err := s.find(c, name, from); errors.Is(err, fs.ErrNotExist) { // a tag may have a colon
			if disk != name {
				return &coded{exitMissing, fmt.Sprintf("Failed to back up %s:%s: -F takes an earlier snapshot of %[1]s, and %[3]s is not one", name, snap, from)}
			}
			from = tag
		}
	}
	err := s.withClient(c, func(ctx context.Context, cl *client.Client, _ proposer) (err error) {
		src, err := backup.Open(ctx, cl, name, snap, from)
		if err != nil {
			return err
		}
		defer closeSource(ctx, src)
		if toStdout {
			w, err := backup.NewWriter(s.out, src.Head)
			if err != nil {
				return err
			}
			return cmp.Or(s.save(ctx, src, w), s.syncOutput())
		}
		return explainTarget(s.saveFile(ctx, src, file), file, piped, "free some space and repeat the command, which continues "+file+partSuffix)
	})
	if errors.Is(err, backup.ErrUnrelated) || errors.Is(err, backup.ErrAlteredBase) {
		err = fmt.Errorf("%w. Leave out -F to back up everything", err)
	}
	if err != nil || toStdout {
		return wrapFailure("Failed to back up "+name+":"+snap, err)
	}
	return s.printPath(c, file)
}

// closeSource also works after ctx has ended.
func closeSource(ctx context.Context, src *backup.Source) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancel()
	src.Close(ctx)
}

func (s *shell) save(ctx context.Context, src *backup.Source, w *backup.Writer) error {
	bar := s.dataProgress("backing up", nil)
	defer bar.end()
	return src.Save(ctx, w, func(done, size uint64) { bar.set(int64(done), int64(size)) })
}

// saveFile writes a file that has its name when it is whole and durable. What is there of it before
// that is continued.
func (s *shell) saveFile(ctx context.Context, src *backup.Source, file string) error {
	part := file + partSuffix
	f, err := os.OpenFile(part, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return systemf("%w", err)
	}
	defer f.Close()
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		return fmt.Errorf("another backup is being written to %s: %w", part, err)
	}
	w, err := backup.Continue(f, src.Head)
	if errors.Is(err, backup.ErrOther) || errors.Is(err, backup.ErrNoBackup) || errors.Is(err, backup.ErrDamaged) {
		return fmt.Errorf("%s is in the way: %w; name another file, or delete it, which loses the unfinished backup in it", part, err)
	}
	if err != nil {
		return err
	}
	if err := s.save(ctx, src, w); err != nil {
		if errors.Is(err, context.Canceled) {
			fmt.Fprintf(s.err, "%s holds the partial backup; repeat the command to continue it\n", part)
		}
		return err
	}
	if err = f.Sync(); err == nil {
		err = durable.RenameNew(part, file)
	}
	if err != nil {
		return systemf("%w", err)
	}
	return nil
}

func (s *shell) vdiRestoreCommand() *command {
	return &command{Command: cli.Command{Name: "restore", Usage: "restore a VDI and its snapshots from the files of vdi backup", Action: s.vdiRestore, Flags: withAsk(
		&cli.StringFlag{Name: "copies", Aliases: []string{"c"}, DefaultText: "the cluster's default", Usage: "keep `N` copies of a new VDI, or use an erasure code K:M such as 4:2"}, compressFlag, restoredClassFlag)},
		Topic: "Data in and out",
		Args: []argument{{Name: "NAME", Help: "a VDI's name", Complete: cmdline.VDIs},
			{Name: "FILE", Help: "backup files, the oldest first (default: stdin)", Complete: cmdline.Files, Optional: true, Repeated: true}},
		Examples: []string{"sheep vdi restore vm1 full.bak changes.bak"}}
}

func (s *shell) vdiRestore(c *cli.Context) error {
	name, files := c.Args().First(), c.Args().Tail()
	if err := restoredName(name, name); err != nil { // restoreOne compares it with the stored name
		return err
	}
	keep, err := copiesOption(c)
	if err != nil {
		return err
	}
	if len(files) == 0 {
		files = []string{"-"}
	}
	if files[0] == "-" && terminal(s.in) {
		return usagef("%s: name a backup file, or redirect the input", c.Command.HelpName)
	}
	if keep.copies > 0 || keep.coding != nil {
		if err := s.checkNew(c, "", keep); err != nil {
			return fmt.Errorf("Failed to restore %s: %w", name, err)
		}
	}
	return s.withClient(c, func(ctx context.Context, cl *client.Client, propose proposer) error {
		omitted := &omissions{s: s}
		to := &backup.Target{Client: cl, Propose: propose, Copies: keep.copies, Code: keep.coding, Class: c.String("class"), Warn: s.backupWarning, Omitted: omitted.add}
		for _, file := range files {
			if err := s.restoreFile(ctx, to, name, file); err != nil {
				return fmt.Errorf("Failed to restore %s from %s: %w", name, file, accessOf(c).Direct(err))
			}
		}
		return cmp.Or(s.printMade(c, name, ""), omitted.err())
	})
}

// restoreFile restores all backups that a file holds.
func (s *shell) restoreFile(ctx context.Context, t *backup.Target, name, file string) error {
	from := s.input()
	if file != "-" {
		f, err := os.Open(file)
		if err != nil {
			return err
		}
		defer f.Close()
		from = f
	}
	in := bufio.NewReaderSize(image.Interruptible(ctx, from, math.MaxInt64), chunkBytes)
	for more := true; more; {
		head, err := s.restoreOne(ctx, t, name, in)
		switch {
		case errors.Is(err, backup.ErrThere):
			fmt.Fprintf(s.err, "%s has snapshot %s already\n", name, head.Name())
		case err != nil:
			return err
		}
		if more, err = backup.More(in); err != nil {
			return err
		}
	}
	return nil
}

func (s *shell) restoreOne(ctx context.Context, t *backup.Target, name string, in *bufio.Reader) (*backup.Head, error) {
	bars := bars{s: s}
	defer bars.end()
	t.Report = bars.report
	r, err := backup.NewReader(in)
	if err != nil {
		return nil, err
	}
	if err := restoredName(name, r.Head.Disk); err != nil {
		return nil, err
	}
	return t.RestoreFrom(ctx, name, r)
}

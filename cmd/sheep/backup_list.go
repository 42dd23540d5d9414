package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/units"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
)

var archivedPatternArg = argument{Name: archivedArg.Name, Help: "a VDI's name, a pattern such as 'web-*', or a folder such as vm.2/", Complete: archivedArg.Complete,
	Optional: true}

// pointRow is one backup that can be restored.
type pointRow struct {
	Name   string    `json:"name"`
	Backup string    `json:"backup"` // what restore --at takes
	Time   time.Time `json:"time"`
	Size   uint64    `json:"size"`   // of the disk
	Stored int64     `json:"stored"` // bytes of the file
	File   string    `json:"file"`
	Folder string    `json:"folder"` // what restore takes in place of the name, to tell namesakes apart

	Quiesced bool `json:"quiesced,omitempty"` // its guest was frozen for the snapshot
	Held     bool `json:"held,omitempty"`     // a command reads it, or an incomplete restore needs it

	Cluster string `json:"cluster"`        // that made it
	Rule    string `json:"rule,omitempty"` // the retention rule that the archive records for its VDI
}

// folderArguments opens an archive, and returns the folders that the command line names.
func (s *shell) folderArguments(c *cli.Context) (archive.Archive, []*archive.Folder, error) {
	d, err := s.readArchive(c, c.Args().First())
	if err != nil {
		return nil, nil, err
	}
	folders, err := archive.Find(d, c.Args().Get(1))
	if err == nil {
		folders, err = archive.WithoutRemoved(c.Context, d, folders, s.backupWarning)
	}
	return d, folders, err
}

func noBackups(c *cli.Context) error {
	return &coded{exitMissing, fmt.Sprintf("%s has no backups of %s", c.Args().First(), cmp.Or(c.Args().Get(1), "any VDI"))}
}

func pointRows(f *archive.Folder, points []*archive.Point, held map[*archive.Point]bool, rule string) (rows []pointRow) {
	for _, p := range points {
		h := p.Head
		rows = append(rows, pointRow{f.Name, h.Taken.UTC().Format(archive.Stamp), h.Taken, h.Size, p.Bytes, p.File, f.Key + "/", h.Quiesced, held[p], p.Cluster(), rule})
	}
	return rows
}

func (s *shell) backupListCommand() *command {
	return &command{Command: cli.Command{Name: "list", Usage: "list the backups that can be restored", Action: s.backupList,
		Description: "The command needs no cluster. If one answers, --late also reports its VDIs that have never been backed up.", Flags: withAsk(withArchive(
			&cli.DurationFlag{Name: "late", Usage: "list only VDIs whose newest backup is older than `TIME`, and fail if there are any or a VDI has no backup"})...)},
		Args: []argument{archiveArg, archivedPatternArg}, Examples: []string{"sheep backup list /mnt/backup", "sheep backup list /mnt/backup --late 2h"}}
}

func (s *shell) backupList(c *cli.Context) error {
	d, folders, err := s.folderArguments(c)
	if err != nil {
		return err
	}
	if late := c.Duration("late"); late > 0 {
		return s.backupLate(c, d, folders, late)
	}
	held, err := archive.Held(c.Context, d, folders)
	if err != nil {
		s.backupWarning(fmt.Sprintf("backups that a restore needs are not marked: %v", err))
	}
	rules, err := archive.Rules(c.Context, d, folders)
	if err != nil {
		s.backupWarning(fmt.Sprintf("the retention rules are not shown: %v", err))
	}
	rows := []pointRow{}
	var broken []error
	for _, f := range folders {
		rows, broken = append(rows, pointRows(f, f.Points, held, rules[f])...), append(broken, archive.WithRemedy(d, f, f.Broken())...)
	}
	if len(rows)+len(broken) == 0 {
		return noBackups(c)
	}
	return cmp.Or(s.printPoints(style(c), rows), inOneLine(broken))
}

// backupLate fails unless each VDI has a recent backup that can be restored.
func (s *shell) backupLate(c *cli.Context, d archive.Archive, folders []*archive.Folder, late time.Duration) error {
	m := s.mapIfAny(c, "VDIs that no run has included are not reported")
	retired, err := archive.Retired(c.Context, d, folders, m)
	if err != nil {
		return err
	}
	rows := []pointRow{}
	var alarms []error
	if len(folders) == 0 {
		alarms = append(alarms, fmt.Errorf("%s has no backup", c.Args().Get(1)))
	}
	for _, f := range archive.Current(folders) {
		bars := bars{s: s}
		err := f.Verify(c.Context, bars.report)
		if bars.end(); err != nil {
			return err
		}
		alarms = append(alarms, archive.WithRemedy(d, f, f.Broken())...)
		// A backup from the future would keep the alarm quiet until then.
		if p := f.Newest(m); p == nil && (!retired[f] || len(f.Broken()) > 0) {
			alarms = append(alarms, fmt.Errorf("%s has no backup", f.Name))
		} else if !retired[f] && time.Since(p.Head.Taken).Abs() > late {
			rows = append(rows, pointRows(f, []*archive.Point{p}, nil, "")...)
		}
	}
	alarms = append(alarms, neverBackedUp(c, m, folders, late)...)
	if len(rows) > 0 {
		alarms = append(alarms, fmt.Errorf("the newest backup is older than %s for %s", late, units.Count(len(rows), "VDI", "VDIs")))
	}
	return cmp.Or(s.printPoints(style(c), rows), inOneLine(alarms))
}

// mapIfAny returns the cluster map, or nil. The archive may be on a host that has no cluster, so a
// failure is worth a warning, with its effect, only if an address was given.
func (s *shell) mapIfAny(c *cli.Context, effect string) (m *state.Map) {
	err := s.ask(c, func(ctx context.Context, a *manage.Client) (err error) {
		m, err = a.Map(ctx)
		return err
	})
	if err == nil {
		return m
	}
	if c.IsSet("address") || c.IsSet("port") {
		s.backupWarning(fmt.Sprintf("%s: %v", effect, err))
	}
	return nil
}

// neverBackedUp reports the VDIs that no run has tried. m may be nil.
func neverBackedUp(c *cli.Context, m *state.Map, folders []*archive.Folder, late time.Duration) []error {
	if m == nil {
		return nil
	}
	only := c.Args().Get(1)
	names := slices.DeleteFunc(archive.NeverBackedUp(m, folders, late), func(name string) bool { return only != "" && !state.Selects(only, name) })
	if len(names) == 0 {
		return nil
	}
	return []error{accessOf(c).Direct(fmt.Errorf("no run has included %s (%s exempts a VDI)",
		units.Some(names, namesShown), backup.Suggest("vdi set", []string{names[0], "backup=false"})))}
}

func (s *shell) printPoints(st output.Style, rows []pointRow) error {
	if st == output.JSON {
		return output.Value(s.out, rows)
	}
	t := output.NewTable(output.Column{Title: "Name", Width: 8}, output.Column{Title: "Time", Width: 19}, output.Column{Title: "Backup", Width: 18},
		output.Column{Title: "Size", Right: true, Width: 7}, output.Column{Title: "Stored", Right: true, Width: 7}, output.Column{Title: "Guest", Optional: true},
		output.Column{Title: "Held", Optional: true}, output.Column{Title: "Cluster", Optional: true}, output.Column{Title: "Rule", Optional: true})
	oneCluster := !slices.ContainsFunc(rows, func(r pointRow) bool { return r.Cluster != rows[0].Cluster })
	for i, r := range rows {
		if st == output.Raw {
			output.Fields(s.out, r.Name, r.Backup, r.Time, r.Size, r.Stored, r.File)
			continue
		}
		if r.Folder != r.Name+"/" {
			r.Name += " (" + r.Folder + ")"
		}
		held := ""
		if r.Held {
			held = "by a restore"
		}
		if oneCluster {
			r.Cluster = ""
		}
		if i+1 < len(rows) && rows[i+1].Folder == r.Folder { // the rule stands beside the newest backup
			r.Rule = ""
		}
		t.Row(r.Name, r.Time.Local().Format(time.DateTime), r.Backup, units.Human(r.Size), units.Human(uint64(r.Stored)), quiescedWord(r.Quiesced), held, r.Cluster, r.Rule)
	}
	if st == output.Raw {
		return nil
	}
	return t.Write(s.out)
}

func (s *shell) backupCheckCommand() *command {
	return &command{Command: cli.Command{Name: "check", Usage: "read all backups and verify their checksums", Action: s.backupCheck, Flags: withArchive(
		&cli.StringFlag{Name: "part", DefaultText: "everything", Usage: "read only part `N/M` of the data, such as 1/30; after M, N starts again at 1"}, bandwidthFlag, jsonFlag())},
		Args:     []argument{archiveArg, archivedPatternArg},
		Examples: []string{"sheep backup check /mnt/backup", "sheep backup check s3://backups/sheep --part 1/30 --bandwidth 10M"}}
}

func (s *shell) backupCheck(c *cli.Context) error {
	part, err := archive.ParsePart(c.String("part"))
	if err != nil && c.IsSet("part") {
		return usagef("%s: %v", c.Command.HelpName, err)
	}
	if err := limitBandwidth(c); err != nil {
		return err
	}
	d, folders, err := s.folderArguments(c)
	if err != nil {
		return err
	}
	bars := bars{s: s}
	check := archive.Checker{Part: part, Catalogs: c.Args().Get(1) == "", Report: bars.report, Warn: s.backupWarning}
	found, err := check.Check(c.Context, d, folders)
	if bars.end(); err != nil || len(found.Broken) > 0 {
		return cmp.Or(err, inOneLine(found.Broken))
	}
	if part.Of > 1 && slices.ContainsFunc(folders, func(f *archive.Folder) bool { return len(f.Points) > 0 }) {
		s.printf("OK: part %d of %d of the backups of %d VDIs\n", part.Number, part.Of, len(folders))
	} else if found.Backups == 0 {
		return noBackups(c)
	} else {
		s.printf("OK: %d backups of %d VDIs, %s read\n", found.Backups, len(folders), units.Human(uint64(found.Bytes)))
	}
	if style(c) != output.JSON {
		return nil
	}
	return output.Value(s.out, map[string]any{"ok": true, "vdis": len(folders)})
}

// bars draw one bar after another, for each thing that is done to a disk.
type bars struct {
	s     *shell
	of    string // which disk, if there are several
	doing string
	bar   *progress
}

func (b *bars) report(what string, done, size uint64) {
	if what != b.doing {
		b.end()
		b.bar, b.doing = b.s.dataProgress(what+b.of, nil), what
	}
	b.bar.set(int64(done), int64(size))
}

func (b *bars) end() {
	if b.bar != nil {
		b.bar.end()
	}
	b.bar, b.doing = nil, ""
}

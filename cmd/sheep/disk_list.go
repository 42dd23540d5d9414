package main

import (
	"errors"
	"fmt"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/units"
	"github.com/sheepdog-go/sheepdog/vdi/offline"
)

// withStyle adds the flags that choose the output's style.
func withStyle(flags ...cli.Flag) []cli.Flag {
	return append(flags,
		&cli.BoolFlag{Name: "raw", Aliases: []string{"r"}, Usage: "print one record per line, with fields separated by spaces, sizes in bytes and Unix times"},
		jsonFlag())
}

func (s *shell) diskListCommand() *command {
	return &command{Command: cli.Command{Name: "list", Usage: "list the VDIs in the directories of stopped nodes; changes nothing", Action: s.diskList, Flags: withStyle()},
		Args: []argument{repeated(stoppedArg)}, Examples: []string{"sheep disk list /mnt/node1 /mnt/node2"}}
}

// openOffline opens the directories of stopped nodes, and prints what is doubtful about them.
func (s *shell) openOffline(c *cli.Context, args []string) (*offline.View, error) {
	dirs, err := offline.ParseDirs(args...)
	if err != nil {
		return nil, usagef("%s: %v", c.Command.HelpName, err)
	}
	view, err := offline.Open(c.Context, dirs, nil)
	if err != nil {
		// The exit code must not suggest that a VDI exists or is missing.
		return nil, errors.Join(c.Context.Err(), diskError("read", "the directories", err))
	}
	for _, w := range view.Warnings() {
		fmt.Fprintf(s.err, "Warning: %s\n", w)
	}
	return view, nil
}

// offlineList is the output of `disk list --json`.
type offlineList struct {
	Cluster  string         `json:"cluster"`
	Level    int            `json:"level"`
	MapIndex uint64         `json:"mapIndex"`
	MapDir   string         `json:"mapDir"`
	MapSaved time.Time      `json:"mapSaved,omitzero"` // absent: the map is from the raft log
	VDIs     []offlineRow   `json:"vdis"`
	Layers   []offlineLayer `json:"layers"`
	Warnings []string       `json:"warnings"`
}

type offlineRow struct {
	Kind    string    `json:"kind"` // as in `vdi list`
	Name    string    `json:"name"`
	ID      uint32    `json:"id"`
	Size    uint64    `json:"size"`
	Used    uint64    `json:"used"`
	Created time.Time `json:"created"`
	Vid     string    `json:"vid"`
	State   string    `json:"state"` // complete, stale or incomplete
	Tag     string    `json:"tag"`

	Groups        int `json:"groups"`
	MissingGroups int `json:"missingGroups"`
	StaleGroups   int `json:"staleGroups"`
	// UndecodableGroups have encoded blocks, and too few of their shards.
	UndecodableGroups int `json:"undecodableGroups,omitempty"`

	Encryption *manage.Encryption `json:"encryption,omitempty"`
}

type offlineLayer struct {
	Vid    string `json:"vid"`
	Index  uint64 `json:"index"` // of the map at its creation
	Used   uint64 `json:"used"`
	State  string `json:"state"`  // newer, preserved or deleted
	Family string `json:"family"` // the oldest name in its family; "": the map has none
}

func (s *shell) diskList(c *cli.Context) error {
	view, err := s.openOffline(c, c.Args().Slice())
	if err != nil {
		return err
	}
	defer view.Close()
	list := listOffline(view)
	switch style(c) {
	case output.JSON:
		return output.Value(s.out, list)
	case output.Raw:
		for _, r := range list.VDIs {
			output.Fields(s.out, r.Kind, r.Name, r.ID, r.Size, r.Used, r.Created, r.Vid, r.State, r.Tag)
		}
		for _, l := range list.Layers {
			output.Fields(s.out, "l", l.Family, 0, 0, l.Used, 0, l.Vid, l.State, "")
		}
		return nil
	}
	return s.printOffline(list)
}

func listOffline(view *offline.View) offlineList {
	m, from := view.Map(), view.MapSource()
	list := offlineList{Cluster: m.Cluster, Level: m.Level(), MapIndex: m.Index, MapDir: from.Dir, MapSaved: from.Saved,
		VDIs: []offlineRow{}, Layers: []offlineLayer{}, Warnings: append([]string{}, view.Warnings()...)}
	oldest := map[uint32]*state.VDI{}
	for _, e := range view.List() {
		v, h := e.VDI, view.Health(e.VDI)
		row := offlineRow{Kind: kindOf(m, v), Name: e.Name, ID: v.SnapID, Size: v.Size, Used: h.Used, Created: bornAt(v), Vid: fmt.Sprintf("%06x", v.Vid),
			State: "complete", Tag: v.Tag, Groups: h.Groups, MissingGroups: len(h.Missing), StaleGroups: len(h.Stale), Encryption: manage.EncryptionOf(v)}
		if row.UndecodableGroups = len(h.Undecodable); len(h.Missing)+len(h.Undecodable) > 0 || h.Pending > 0 {
			row.State = "incomplete"
		} else if !h.Complete() {
			row.State = "stale"
		}
		list.VDIs = append(list.VDIs, row)
		if o := oldest[v.Root]; o == nil || v.Gen < o.Gen {
			oldest[v.Root] = v
		}
	}
	for _, l := range view.Layers() {
		row := offlineLayer{Vid: fmt.Sprintf("%06x", l.Vid), Index: l.Gen, Used: l.Used, State: "deleted"}
		if l.Newer {
			row.State = "newer"
		} else if m.Preserved(l.Vid, l.Gen) {
			row.State = "preserved"
		}
		if v := oldest[l.Root]; v != nil {
			row.Family = v.Name
		}
		list.Layers = append(list.Layers, row)
	}
	return list
}

// describe is the row's state with its reason.
func (r offlineRow) describe() string {
	text := r.State
	switch {
	case r.MissingGroups > 0:
		text += fmt.Sprintf(" (%d of %d groups missing)", r.MissingGroups, r.Groups)
	case r.UndecodableGroups > 0:
		text += fmt.Sprintf(" (too few shards in %d of %d groups)", r.UndecodableGroups, r.Groups)
	case r.StaleGroups > 0:
		text += fmt.Sprintf(" (%d of %d groups)", r.StaleGroups, r.Groups)
	case r.State == "stale":
		text += " (newer layers)"
	}
	if r.Encryption != nil {
		text += ", encrypted"
	}
	return text
}

func (s *shell) printOffline(list offlineList) error {
	from := "the raft log in " + list.MapDir
	if !list.MapSaved.IsZero() {
		from = fmt.Sprintf("the copy saved in %s at %s", list.MapDir, units.Minute(list.MapSaved))
	}
	s.printf("Cluster %s, level %d\nMap index %d, from %s\n\n", list.Cluster, list.Level, list.MapIndex, from)
	t := output.NewTable(output.Column{Width: 1}, output.Column{Title: "Name", Width: 8, Gap: 1}, output.Right("Id", 0), output.Right("Size", 0), output.Right("Used", 0),
		output.Right("Creation time", 0), output.Right("VDI id", 0), output.Column{Title: "Tag"}, output.Column{Title: "State"})
	for _, r := range list.VDIs {
		t.Row(kindCell(r.Kind), r.Name, fmt.Sprint(r.ID), units.Human(r.Size), units.Human(r.Used), units.Minute(r.Created), r.Vid, r.Tag, r.describe())
	}
	if err := t.Write(s.out); err != nil || len(list.Layers) == 0 {
		return err
	}
	s.printf("\nLayers that the cluster map does not know; `sheep disk export --layer` adds one to a VDI of its family:\n")
	t = output.NewTable(output.Column{Title: "Layer"}, output.Right("Index", 0), output.Right("Used", 0), output.Column{Title: "State"}, output.Column{Title: "Family"})
	for _, l := range list.Layers {
		t.Row(l.Vid, fmt.Sprint(l.Index), units.Human(l.Used), l.State, l.Family)
	}
	return t.Write(s.out)
}

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// vdiRow is one line of `vdi list`.
type vdiRow struct {
	Kind    string    `json:"kind"` // s snapshot, c clone, = other
	Name    string    `json:"name"`
	ID      uint32    `json:"id"` // of a snapshot; 0: working
	Size    uint64    `json:"size"`
	Used    uint64    `json:"used"` // what it holds itself
	Created time.Time `json:"created"`
	Vid     string    `json:"vid"`
	Copies  int       `json:"copies"`
	Tag     string    `json:"tag"`
	Alone   bool      `json:"diskDeleted,omitempty"` // a snapshot whose disk was deleted

	UID  string `json:"uid,omitempty"`  // of its VDI, as in manage.VDI
	ETag string `json:"etag,omitempty"` // likewise; absent: a snapshot

	Quiesced bool `json:"quiesced,omitempty"` // a snapshot for which its guest was frozen
	Minutely bool `json:"minutely,omitempty"` // a snapshot that only --minutely shows

	Health string `json:"health,omitempty"` // absent: the node does not report it
	Stamp  string `json:"stamp,omitempty"`  // see state.Map.Stamp; absent: a snapshot, or never opened

	Handover   string `json:"handover,omitempty"`   // who may take it over
	NextCopies int    `json:"nextCopies,omitempty"` // while the number of copies changes
	FromCopies int    `json:"fromCopies,omitempty"` // likewise; Copies is the smaller of the two

	Class     string `json:"class,omitempty"`     // of the drives that keep it
	NextClass string `json:"nextClass,omitempty"` // while that changes

	manage.Encoding
	NextEncoding     *manage.Encoding `json:"nextEncoding,omitempty"` // while that changes
	manage.Footprint                  // of Used

	MultiWriter bool   `json:"multiWriter,omitempty"` // created with --shared
	Standby     bool   `json:"standby,omitempty"`     // read-only: its mirror set has another primary site
	Superseded  bool   `json:"superseded,omitempty"`  // writable, but the other site has taken its set over
	SharedBytes uint64 `json:"sharedBytes"`           // what it sees of its ancestors, at most

	Encryption *manage.Encryption `json:"encryption,omitempty"`
	LastBackup time.Time          `json:"lastBackup,omitzero"`

	Settings   map[string]string `json:"settings,omitempty"`
	Attributes map[string]string `json:"attributes,omitempty"`
}

// hasTag reports whether the row is the snapshot with a tag or number. All rows have the tag "".
func (r *vdiRow) hasTag(tag string) bool {
	return tag == "" || r.ID > 0 && (r.Tag == tag || fmt.Sprint(r.ID) == tag)
}

// layout is the column Copies. During `vdi alter-copy` it has the old layout and the new one.
func (r *vdiRow) layout() string {
	from := strings.TrimSpace(r.Short(cmp.Or(r.FromCopies, r.Copies)) + " " + r.Class)
	if r.NextCopies == 0 {
		return from
	}
	to := cmp.Or(r.NextEncoding, &r.Encoding).Short(r.NextCopies)
	return strings.TrimSpace(from + " -> " + to + " " + cmp.Or(r.NextClass, r.Class))
}

func (s *shell) vdiListCommand() *command {
	return &command{Command: cli.Command{Name: "list", Usage: "list VDIs and snapshots", Action: s.vdiList, Flags: withAsk(
		&cli.BoolFlag{Name: "trash", Usage: "list the trash instead"}, minutelyFlag)},
		Topic: "Basics", Args: []argument{{Name: "NAME", Help: "a VDI's name, NAME:TAG, or a pattern such as 'web-*'", Kind: cmdline.VDI, Complete: cmdline.VDIs, Optional: true}},
		Examples: []string{"sheep vdi list", "sheep vdi list vm1 --json", "sheep vdi list 'web-*'", "sheep vdi list --trash"}}
}

func (s *shell) vdiList(c *cli.Context) error { return s.listVDIs(c, s.printVDIs) }

// listVDIs fetches the rows of `vdi list` and shows them.
func (s *shell) listVDIs(c *cli.Context, show func(output.Style, []vdiRow) error) error {
	name, tag, tagged := strings.Cut(c.Args().First(), ":")
	if tagged && (name == "" || tag == "") { // an empty variable must not select more
		return usagef("%s: '%s' is not NAME:TAG", c.Command.HelpName, c.Args().First())
	}
	pattern := ""
	if state.IsPattern(name) && !s.dog {
		name, pattern = "", name
	}
	if c.Bool("trash") {
		return s.listTrash(c, name, pattern, tag)
	}
	return s.askFor(c, listTimeout, func(ctx context.Context, a *manage.Client) error {
		fetch := a.Map
		if name != "" {
			fetch = func(ctx context.Context) (*state.Map, error) { return a.Cluster.Family(ctx, name) }
		}
		m, err := fetch(ctx)
		if err != nil {
			return err
		}
		if pattern != "" && m.Newest(pattern) != nil { // a name may have such characters
			name, pattern = pattern, ""
		}
		all, err := measuredRows(ctx, a, m, name, style(c) != output.Raw)
		if err != nil {
			return err
		}
		rows, hidden, bytes := []vdiRow{}, 0, uint64(0)
		for _, row := range all {
			if pattern != "" && !state.Selects(pattern, row.Name) || !row.hasTag(tag) {
				continue
			}
			if row.Minutely && !c.Bool("minutely") && tag == "" {
				hidden, bytes = hidden+1, bytes+row.Used
			} else {
				rows = append(rows, row)
			}
		}
		if err = show(style(c), rows); err == nil && hidden > 0 && style(c) != output.Raw && style(c) != output.JSON {
			fmt.Fprintf(s.err, "--minutely also lists %s with %s.\n", units.Count(hidden, "minutely snapshot", "minutely snapshots"), units.Human(bytes))
		}
		if len(rows)+hidden == 0 && name != "" && style(c) == output.Text && !s.dog {
			// Scripts test for a VDI by an empty list, so this is no failure.
			if _, missing := manage.Lookup(m, name, tag); errors.Is(missing, fs.ErrNotExist) {
				fmt.Fprintln(s.err, s.explainMissing(c, missing, cmdline.VDI, tag, name))
			}
		}
		return err
	})
}

// measuredRows returns the rows of a map's VDIs, or of one name, with the space that they use.
func measuredRows(ctx context.Context, a *manage.Client, m *state.Map, name string, withHealth bool) (_ []vdiRow, err error) {
	usage := manage.Usage{}
	if len(m.VDIs) > 0 {
		ctx, cancel := context.WithTimeout(ctx, askTimeout)
		defer cancel()
		if usage, err = a.Usage(ctx, true); err != nil {
			return nil, err
		}
	}
	footprints, err := a.FootprintsOf(ctx, m, usage)
	if err != nil {
		return nil, err
	}
	var health manage.VDIHealth
	if len(m.VDIs) > 0 && withHealth {
		health = a.KnownHealth(ctx, name)
	}
	return vdiRows(m, usage, footprints, health, name), nil
}

// printNew prints a VDI that was just created, as an element of `vdi list --json`.
func (s *shell) printNew(ctx context.Context, m *manage.Client, r manage.CreateRequest) error {
	now, v, err := m.Find(ctx, r.Name, "")
	if err != nil {
		return fmt.Errorf("it was created, but cannot be shown: %w", err)
	}
	usage := manage.Usage{}
	if r.Prealloc {
		usage[v.Vid] = r.Size
	}
	fresh := manage.Footprint{Stored: usage[v.Vid] * uint64(now.CopiesOf(v))}
	rows := vdiRows(now, usage, manage.Footprints{v.Vid: fresh}, m.KnownHealth(ctx, r.Name), r.Name)
	return output.Value(s.out, rows[len(rows)-1]) // snapshots of a deleted VDI come first
}

func vdiRows(m *state.Map, usage manage.Usage, footprints manage.Footprints, health manage.VDIHealth, only string) []vdiRow {
	rows := []vdiRow{}
	beneath := heldBeneath(m, usage)
	for _, v := range manage.Living(m) {
		if only != "" && v.Name != only {
			continue
		}
		row := vdiRow{Kind: kindOf(m, v), Name: v.Name, ID: v.SnapID, Size: v.Size, Used: usage[v.Vid], Created: bornAt(v),
			Vid: fmt.Sprintf("%06x", v.Vid), Tag: v.Tag, Alone: m.Outlived(v), Settings: v.Settings, Handover: manage.HandoverOf(m, v), MultiWriter: v.Shared,
			LastBackup: v.LastBackup, Standby: m.Standby(v), Health: health[v.Vid], Quiesced: v.Quiesced, Minutely: m.Transient(v)}
		row.UID = m.UID(v.Name)
		if v.SnapID == 0 {
			row.ETag = m.ETag(v.Name)
		}
		if v.SnapID == 0 && v.SessGen != 0 {
			row.Stamp = m.Stamp(v)
		}
		row.Encoding, row.NextEncoding, row.Footprint = manage.EncodingOf(m.Pool(v.Pool).Code), manage.NextEncoding(m, v), footprints[v.Vid]
		row.Class, row.NextClass, row.FromCopies = m.ClassOf(v), manage.NextClass(m, v), manage.FromCopies(m, v)
		row.Copies, row.NextCopies, row.Encryption, row.Attributes = m.CopiesOf(v), manage.NextCopies(m, v), manage.EncryptionOf(v), manage.AttributesOf(v)
		// blocks that it has overwritten are not told apart
		row.SharedBytes = min(beneath(v), v.Size-min(v.Size, row.Used))
		row.Superseded = superseded(m.MirrorOf(v))
		rows = append(rows, row)
	}
	return rows
}

// superseded reports whether the other site of a set was promoted while this one stayed primary.
// Both count as diverged then, but only the promoted site still has the round that it began with:
// nobody has pulled from it since. s may be nil.
func superseded(s *state.MirrorSet) bool {
	return s != nil && s.Diverged && s.Role == state.MirrorPrimary && s.Round != s.From
}

// heldBeneath says how much the ancestors of a VDI hold together. Each sum is made once, out of its
// parent's: chains may have a thousand VDIs.
func heldBeneath(m *state.Map, usage manage.Usage) func(*state.VDI) uint64 {
	known := map[uint32]uint64{0: 0} // by parent: it and what is beneath
	var beneath func(*state.VDI) uint64
	beneath = func(v *state.VDI) uint64 {
		if _, ok := known[v.Parent]; !ok {
			known[v.Parent] = usage[v.Parent] + beneath(m.VDI(v.Parent))
		}
		return known[v.Parent]
	}
	return beneath
}

// bornAt is when a snapshot was taken, or when a working VDI got the name it has.
func bornAt(v *state.VDI) time.Time {
	if v.SnapID > 0 {
		return v.Frozen
	}
	return v.Created
}

func kindOf(m *state.Map, v *state.VDI) string {
	if v.SnapID > 0 {
		return "s"
	}
	if parent := m.VDI(v.Parent); parent != nil && parent.Name != v.Name {
		return "c"
	}
	return "="
}

// kindCell is a kind in a table, which marks only snapshots and clones.
func kindCell(kind string) string { return strings.ReplaceAll(kind, "=", " ") }

func (s *shell) printVDIs(st output.Style, rows []vdiRow) error {
	if st == output.JSON {
		return output.Value(s.out, rows)
	}
	right := func(title string, width, gap int) output.Column {
		return output.Column{Title: title, Width: width, Right: true, Gap: gap}
	}
	ifFilled := func(title string) output.Column { return output.Column{Title: title, Optional: true} }
	t := output.NewTable(output.Column{Width: 1}, output.Column{Title: "Name", Width: 8, Gap: 1},
		right("Id", 5, 1), right("Size", 7, 1), right("Used", 7, 1), right("Shared", 7, 1),
		output.Column{Title: "Stored", Width: 7, Right: true, Gap: 1, Optional: true},
		output.Column{Title: "To encode", Right: true, Gap: 1, Optional: true},
		right("Creation time", 16, 1), right("VDI id", 7, 2), right("Copies", 6, 2), output.Column{Title: "Tag"},
		ifFilled("Disk"), ifFilled("Handover"), ifFilled("Encryption"), ifFilled("Guest"), ifFilled("Snapshot"), ifFilled("Health"))
	encoded := slices.ContainsFunc(rows, func(r vdiRow) bool { return r.Encoding != manage.Encoding{} || r.NextEncoding != nil })
	for _, r := range rows {
		if st == output.Raw { // there may be a million rows, so the table keeps no records
			output.Fields(s.out, r.Kind, r.Name, r.ID, r.Size, r.Used, r.SharedBytes, r.Created, r.Vid, r.Copies, r.Tag)
			continue
		}
		var stored, toEncode, disk, key string
		if encoded {
			stored, toEncode = units.Human(r.Stored), units.Human(r.ToEncode)
		}
		if r.Alone {
			disk = "deleted"
		}
		if r.Encryption != nil {
			key = "key " + r.Encryption.Key
		}
		t.Row(kindCell(r.Kind), r.Name, fmt.Sprint(r.ID), units.Human(r.Size), units.Human(r.Used), units.Human(r.SharedBytes), stored, toEncode,
			units.Minute(r.Created), r.Vid, r.layout(), r.Tag, disk, r.Handover, key, quiescedWord(r.Quiesced),
			protectedWord(r.ID > 0 && r.Settings[state.ProtectedSetting] != ""), r.Health)
	}
	return t.Print(s.out, st, nil)
}

// protectedWord marks a protected snapshot in lists.
func protectedWord(protected bool) string {
	if protected {
		return "protected"
	}
	return ""
}

// quiescedWord is the column Guest of a snapshot or a backup.
func quiescedWord(quiesced bool) string {
	if quiesced {
		return "quiesced"
	}
	return ""
}

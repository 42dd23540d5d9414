package main

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// vdiDetails is what `vdi info` shows: the VDI as the HTTP API has it, and what belongs to it.
type vdiDetails struct {
	manage.VDI
	Locks   []manage.Lock   `json:"locks"`           // also of its snapshots
	Exports []manage.Export `json:"exports"`         // likewise
	Fills   []manage.Fill   `json:"fills,omitempty"` // the restores and imports that it depends on
	Mirror  *vdiMirror      `json:"mirror,omitempty"`

	family      *state.Map // as the caller sees it
	narrowed    bool       // to the only one of Snapshots
	whereabouts string     // of a deleted VDI: see whereIs
}

// vdiMirror is a VDI's mirror set, without its other VDIs.
type vdiMirror struct {
	Set       string                 `json:"set"`
	Role      state.MirrorRole       `json:"role"`
	LastRound time.Time              `json:"lastRound,omitzero"`
	Condition manage.MirrorCondition `json:"condition,omitempty"` // absent: the caller may not know
	Lag       *float64               `json:"lag,omitempty"`       // seconds; absent: unknown
}

// snapshotsShown keeps `vdi info` on one screen, and so does itemsShown for each other list.
const (
	snapshotsShown = 3
	itemsShown     = 4
)

func (s *shell) vdiInfoCommand() *command {
	return &command{Command: cli.Command{Name: "info", Usage: "show one VDI: its size, health, users, settings, snapshots and backup, and how to attach it",
		Flags: withAsk(snapshotFlag), Action: s.vdiInfo},
		Topic: "Basics", Args: []argument{snapshotArg}, Values: values{"snapshot": cmdline.Snapshots}, Examples: []string{"sheep vdi info vm1", "sheep vdi info vm1 --json"}}
}

func (s *shell) vdiInfo(c *cli.Context) error {
	name, nodes := c.Args().First(), accessOf(c).Address // before address has chosen one of them
	d, err := call(s, c, "Failed to show VDI "+name, fetchDetails, name)
	if snap := c.String("snapshot"); err == nil && snap != "" {
		var v *state.VDI
		if v, err = s.find(c, name, snap); err == nil {
			d.narrowTo(manage.SnapshotOf(v))
		}
	}
	switch {
	case err != nil:
		return err
	case style(c) == output.JSON:
		return output.Value(s.out, d)
	case style(c) == output.Raw:
		for _, record := range d.records() {
			output.Fields(s.out, record...)
		}
		return nil
	}
	if d.Deleted {
		if m := s.mapForHints(c); m != nil {
			d.whereabouts = whereIs(m, name, "")
		}
	}
	nameOwners(d.family, d.Locks)
	for _, item := range d.items(nodes) {
		label := item.label + ":"
		for _, line := range item.lines {
			s.printf("%-12s %s\n", label, line)
			label = ""
		}
	}
	return nil
}

// narrowTo leaves out what belongs to the VDI's other snapshots, or to its present state.
func (d *vdiDetails) narrowTo(snap manage.Snapshot) {
	d.narrowed, d.Snapshots, d.Size = true, []manage.Snapshot{snap}, snap.Size
	d.Locks = slices.DeleteFunc(d.Locks, func(l manage.Lock) bool { return l.ID != snap.ID })
	d.Exports = slices.DeleteFunc(d.Exports, func(x manage.Export) bool { return x.Address() != snap.Export })
}

// fetchDetails needs only the rights of a client, so tenants can use it.
func fetchDetails(m *manage.Client, ctx context.Context, name string) (d vdiDetails, err error) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	if d.VDI, err = m.GetVDI(ctx, manage.VDIRequest{Name: name}); err != nil {
		return d, err
	}
	now, err := m.Cluster.Family(ctx, name)
	if err != nil {
		return d, err
	}
	d.family = now
	family := manage.Manager{Cluster: knownMap{m.Cluster, now}}
	if d.Locks, err = family.ListLocks(ctx, struct{}{}); err != nil {
		return d, err
	}
	d.Locks = slices.DeleteFunc(d.Locks, func(l manage.Lock) bool { return l.Name != name })
	d.Exports = slices.DeleteFunc(manage.ExportsOf(now), func(x manage.Export) bool { return x.VDI != name })
	d.Fills = slices.DeleteFunc(manage.FillsOf(now), func(f manage.Fill) bool { return !slices.Contains(f.VDIs, name) })
	set := now.MirrorOf(now.Working(name))
	if set == nil {
		return d, nil
	}
	d.Mirror = &vdiMirror{Set: set.Name, Role: set.Role}
	if set.Round != "" {
		d.Mirror.LastRound = set.Taken
	}
	all, err := m.Mirrors(ctx)
	for _, st := range all.Sets {
		if st.Name == set.Name {
			d.Mirror.Condition, d.Mirror.Lag = st.Condition, st.Lag
		}
	}
	return d, err
}

// knownMap spares an operation the transfer of the whole cluster map.
type knownMap struct {
	manage.Cluster
	known *state.Map
}

func (k knownMap) Map(context.Context) (*state.Map, error) { return k.known, nil }

// infoItem is a label with its lines. Without lines it is left out.
type infoItem struct {
	label string
	lines []string
}

func (d *vdiDetails) items(nodes string) (list []infoItem) {
	add := func(label string, lines ...string) {
		list = append(list, infoItem{label, slices.DeleteFunc(lines, func(line string) bool { return line == "" })})
	}
	name := state.Quote(d.Name)
	if d.narrowed {
		snap := d.Snapshots[0]
		add("Name", fmt.Sprintf("%s, snapshot %d of %s", snap.Export, snap.ID, d.Name))
		add("Size", units.Human(snap.Size))
		add("Taken", strings.TrimSpace(units.Minute(snap.Taken)+"  "+marksOf(snap)))
	} else {
		add("Name", d.title())
		add("Size", d.sizeText())
		add("Created", d.createdText())
	}
	add("Copies", d.copiesText())
	add("Health", d.healthText())
	for _, f := range d.Fills {
		stalled := ""
		if f.Stalled != "" {
			stalled = "stalled, because " + f.Stalled + ": see `sheep vdi fill`"
		}
		add("Incomplete", fmt.Sprintf("up to %s have yet to be copied from %s", units.Human(f.Pending), f.Source), stalled)
	}
	if d.Encryption != nil {
		add("Encryption", d.Encryption.Cipher+", key "+d.Encryption.Key)
	}
	add("In use by", atMost(d.users(), "`sheep vdi lock list` and `sheep nvme list` show all")...)
	if d.narrowed {
		add("Attach", d.attachLines(name, nodes)...)
		return list
	}
	add("Settings", manage.TermsText(d.Settings))
	add("Ceilings", manage.TermsText(d.Ceilings))
	add("Attributes", strings.Join(atMost(slices.Sorted(maps.Keys(d.Attributes)), "--json shows all"), ", "))
	add("Snapshots", d.snapshotLines(name)...)
	if d.Deleted {
		return list
	}
	add("Last backup", timeOr(d.LastBackup, "none recorded"))
	add("Mirror", d.Mirror.text())
	add("Attach", d.attachLines(name, nodes)...)
	return list
}

// atMost shortens a list, and says where the rest is.
func atMost(lines []string, rest string) []string {
	if len(lines) <= itemsShown {
		return lines
	}
	return append(lines[:itemsShown-1], fmt.Sprintf("and %d more; %s", len(lines)-itemsShown+1, rest))
}

func timeOr(t time.Time, otherwise string) string {
	if t.IsZero() {
		return otherwise
	}
	return units.Minute(t)
}

func (d *vdiDetails) title() string {
	words := []string{d.Name}
	if d.Deleted {
		words = append(words, "deleted; only its snapshots are left"+d.whereabouts)
	}
	if d.From != "" {
		words = append(words, "a clone of "+d.From)
	}
	if d.MultiWriter {
		words = append(words, "shared by several writers")
	}
	if d.Standby {
		words = append(words, "a read-only standby")
	}
	return strings.Join(words, ", ")
}

func (d *vdiDetails) sizeText() string {
	text := units.Human(d.Size)
	if d.Used == nil {
		return text + "; its use is unknown while a node does not answer"
	}
	if *d.Used == 0 && d.From != "" {
		return text + "; it uses no space, and shares all its data with " + d.From
	} else if *d.Used == 0 {
		return text + "; it uses no space"
	}
	if text += "; it uses " + units.Human(*d.Used); len(d.Snapshots)+d.Minutely > 0 {
		text += " with its snapshots"
	}
	if d.Stored != nil {
		text += ", which takes " + units.Human(*d.Stored) + " on all drives"
	}
	if d.ToEncode > 0 {
		text += "; " + units.Human(d.ToEncode) + " wait to be encoded"
	}
	return text
}

// createdText is exact while the map has the VDI's first entry, which goes with its first snapshot.
func (d *vdiDetails) createdText() string {
	oldest := d.family.Newest(d.Name)
	if oldest == nil {
		return ""
	}
	for _, v := range d.family.VDIs {
		if v.Disk == oldest.Disk && v.Gen < oldest.Gen {
			oldest = v
		}
	}
	if oldest.Gen != oldest.Disk {
		return units.Minute(oldest.Created) + " or earlier"
	}
	return units.Minute(oldest.Created)
}

func (d *vdiDetails) copiesText() string {
	text := d.Short(cmp.Or(d.FromCopies, d.Copies)) + manage.OnDrives(d.Class)
	if d.NextCopies > 0 {
		text += ", changing to " + strings.TrimSpace(cmp.Or(d.NextEncoding, &d.Encoding).Short(d.NextCopies)+" "+d.NextClass)
	}
	return text
}

func (d *vdiDetails) healthText() string {
	if d.Health == "" || d.Health == "healthy" {
		return cmp.Or(d.Health, "unknown")
	}
	return d.Health + "; `sheep status` on a node says why"
}

// users has a line for each client that has the VDI or a snapshot open, writers first.
func (d *vdiDetails) users() []string {
	var writers, others []string
	for _, l := range d.Locks {
		line := l.Text()
		if l.ReadOnly {
			others = append(others, line)
		} else {
			writers = append(writers, line)
		}
	}
	for _, x := range d.Exports {
		for _, h := range x.Hosts {
			others = append(others, fmt.Sprintf("NVMe host %s: %s to %s", h.NQN, units.Count(len(h.Paths), "path", "paths"), x.Address()))
		}
	}
	if len(writers)+len(others) == 0 {
		return []string{"nobody"}
	}
	return append(writers, others...)
}

func (d *vdiDetails) snapshotLines(name string) []string {
	head := strconv.Itoa(len(d.Snapshots))
	if d.Minutely > 0 {
		head += fmt.Sprintf(", and %d minutely", d.Minutely)
	}
	switch {
	case len(d.Snapshots)+d.Minutely == 0:
		head = "none"
	case len(d.Snapshots) > snapshotsShown || d.Minutely > 0:
		head += "; `sheep vdi history " + name + "` lists all"
	}
	lines := []string{head}
	for _, snap := range d.Snapshots[max(0, len(d.Snapshots)-snapshotsShown):] {
		lines = append(lines, strings.TrimSpace(units.Minute(snap.Taken)+"  "+snap.Export+"  "+marksOf(snap)))
	}
	return lines
}

func marksOf(snap manage.Snapshot) string {
	return strings.TrimSpace(quiescedWord(snap.Quiesced) + " " + protectedWord(snap.Protected))
}

// text is "" for a VDI that is not mirrored.
func (m *vdiMirror) text() string {
	if m == nil {
		return ""
	}
	text := fmt.Sprintf("set %s, %s; last round: %s", m.Set, m.Role, timeOr(m.LastRound, "none yet"))
	if m.Condition != "" {
		text += fmt.Sprintf("; %s, lag %s", m.Condition, (&manage.MirrorStatus{Lag: m.Lag}).LagText())
	}
	return text
}

// right is the caller's right to the VDI, or to its snapshot with one of these tags or numbers.
func (d *vdiDetails) right(snapshot ...string) state.Right {
	if u := d.family.Access.User(d.family.Access.Viewer); u != nil {
		return u.RightTo(d.Name, snapshot...)
	}
	return state.MayWrite
}

// attachLines are commands for a guest, and for a block device of this machine.
func (d *vdiDetails) attachLines(name, nodes string) []string {
	command := "sheep-nbd"
	if nodes != "" {
		command += " -a " + state.Quote(nodes)
	}
	socket := d.Name + ".sock"
	if d.narrowed || d.right() == state.NoRight {
		granted := slices.DeleteFunc(slices.Clone(d.Snapshots), func(x manage.Snapshot) bool { return d.right(x.Tag, fmt.Sprint(x.ID)) == state.NoRight })
		if len(granted) == 0 {
			return nil
		}
		snap := granted[len(granted)-1]
		// The VDI's own guest may have the other socket.
		name, socket = state.Quote(snap.Export), fmt.Sprintf("%s.%d.sock", d.Name, snap.ID)
	}
	if d.Standby || d.narrowed || d.right() < state.MayWrite {
		command += " -r"
	}
	if d.Encryption != nil {
		command += " --key-file KEY-FILE"
	}
	if strings.HasPrefix(d.Name, "-") {
		name = "-- " + name
	}
	if len(socket) > 40 || socket[0] == '-' || socket[0] == '@' { // a socket's path has at most 107 bytes
		socket = "disk.sock"
	}
	return []string{
		fmt.Sprintf("to a guest:      %s -t -k %s %s", command, state.Quote(socket), name),
		fmt.Sprintf("to this machine: %s -c /dev/nbd0 %s", command, name),
	}
}

// records are the lines of --raw. Each begins with its key. A value that is unknown is "-".
func (d *vdiDetails) records() (list [][]any) {
	add := func(fields ...any) { list = append(list, fields) }
	number := func(n *uint64) any {
		if n == nil {
			return ""
		}
		return *n
	}
	unix := func(t time.Time) any {
		if t.IsZero() {
			return ""
		}
		return t
	}
	add("name", d.Name)
	add("size", d.Size)
	add("used", number(d.Used))
	add("stored", number(d.Stored))
	add("copies", d.Copies)
	add("health", d.Health)
	add("backup", unix(d.LastBackup))
	if m := d.Mirror; m != nil {
		lag := ""
		if m.Lag != nil {
			lag = strconv.Itoa(int(math.Ceil(*m.Lag)))
		}
		add("mirror", m.Set, m.Role, m.Condition, lag, unix(m.LastRound))
	}
	for _, f := range d.Fills {
		add("fill", f.Pending, f.Source)
	}
	for _, l := range d.Locks {
		access := "writes"
		if l.ReadOnly {
			access = "reads"
		}
		add("lock", l.ID, l.Since, l.Owner, access)
	}
	for _, x := range d.Exports {
		for _, h := range x.Hosts {
			add("nvme", x.Address(), h.NQN, len(h.Paths))
		}
	}
	for _, key := range slices.Sorted(maps.Keys(d.Settings)) {
		add("setting", key, d.Settings[key])
	}
	for _, snap := range d.Snapshots {
		add("snapshot", snap.ID, snap.Taken, snap.Size, snap.Tag)
		if snap.Protected {
			add("protected", snap.ID)
		}
	}
	if d.UID != "" {
		add("uid", d.UID)
		add("etag", d.ETag)
	}
	if d.Deleted {
		add("deleted", "true")
	}
	return list
}

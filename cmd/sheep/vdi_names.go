package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/events"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

// hintTimeout bounds a request whose answer only adds to a command's output.
const hintTimeout = 10 * time.Second

// resolveAt reads NAME@TAG. It fetches the whole cluster map only if no VDI has that name.
func (s *shell) resolveAt(c *cli.Context, name string) string {
	if s.dog || !strings.Contains(name, "@") {
		return name
	}
	if given := c.String("address"); given != "" {
		defer c.Set("address", given) // a request narrows it to one node, but `vdi info` prints all
	}
	if _, err := s.find(c, name, ""); !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrPermission) {
		return name
	}
	if snapshot := cmdline.ResolveAt(s.mapForHints(c), name); snapshot != name && !s.mayHaveBeenVDI(c, name) {
		return snapshot
	}
	return name
}

// selection is what an argument of a listing selects: one VDI, those that match a pattern, or all.
type selection struct{ name, pattern string }

// selectVDIs reads such an argument. A VDI that has a pattern as its name is selected alone.
func (s *shell) selectVDIs(c *cli.Context, arg string) selection {
	if !state.IsPattern(arg) || s.dog {
		return selection{name: arg}
	}
	m, _ := request(s, c, "", func(m *manage.Client, ctx context.Context) (*state.Map, error) { return m.Cluster.Family(ctx, arg) })
	if m != nil && m.Newest(arg) != nil {
		return selection{name: arg}
	}
	return selection{pattern: arg}
}

func (sel selection) has(name string) bool {
	return (sel.name == "" || sel.name == name) && (sel.pattern == "" || state.Selects(sel.pattern, name))
}

// eventsMax is the most events that a node returns.
const eventsMax = 100_000

// mayHaveBeenVDI reports whether the event log knows a VDI of this name, or cannot be reached. A
// command for the purged or renamed VDI a@b must not act on a snapshot of a. For a user who may not
// read the log, it returns false.
func (s *shell) mayHaveBeenVDI(c *cli.Context, name string) bool {
	log, err := request(s, c, "", func(m *manage.Client, ctx context.Context) (manage.EventLog, error) {
		return m.Events(ctx, events.Filter{Subject: name, Limit: eventsMax})
	})
	if err != nil {
		return !errors.Is(err, fs.ErrPermission)
	}
	return slices.ContainsFunc(log.Entries, func(e events.Entry) bool { return e.Subject == name })
}

// explainArguments passes an action's error through explainMissing.
func (s *shell) explainArguments(c *cli.Context, cmd *command, err error) error {
	var names []string
	for i, arg := range c.Args().Slice() {
		if kind := cmd.Arg(i).Kind; kind.NamesVDI() && kind != cmdline.OwnTag {
			names = append(names, arg)
		}
	}
	return s.explainMissing(c, err, cmd.Arg(0).Kind, c.String("snapshot"), names...)
}

// notFound matches the ways in which nodes report a missing VDI or snapshot. Some are results of
// raft commands, which cannot change.
var notFound = regexp.MustCompile(`No VDI found|there is no VDI "|Failed to find requested tag`)

// explainMissing gives a missing VDI or snapshot one message, whichever operation has noticed it.
// It returns other errors as they are.
func (s *shell) explainMissing(c *cli.Context, err error, kind cmdline.Kind, snap string, names ...string) error {
	if s.dog || len(names) == 0 || !errors.Is(err, fs.ErrNotExist) || !notFound.MatchString(err.Error()) {
		return err
	}
	m := s.mapForHints(c)
	if m == nil {
		return err
	}
	for i, arg := range names {
		name, tag, _ := strings.Cut(arg, ":")
		if tag = cmp.Or(tag, snap); kind == cmdline.NewSnapshot {
			tag = ""
		}
		_, missing := manage.Lookup(m, name, tag)
		if missing == nil && name != arg {
			return fmt.Errorf("%w; %s takes a VDI, and %s is a snapshot", err, c.Command.HelpName, arg)
		} else if missing == nil {
			continue
		}
		hint := whereIs(m, name, tag)
		if kind == cmdline.NewSnapshot && i == 0 && len(names) > 1 {
			hint = cmp.Or(habitOf("snap", name), hint)
		} else if kind == cmdline.NewSnapshot && len(names) == 2 && snap == "" {
			hint = cmp.Or(hint, "; to give a tag, write "+state.Quote(names[0]+":"+name))
		}
		return accessOf(c).Direct(fmt.Errorf("%w%s", missing, hint))
	}
	return err
}

// mapForHints returns the caller's view of the cluster map, or nil if that fails or takes long.
func (s *shell) mapForHints(c *cli.Context) *state.Map {
	m, _ := requestWithin(s, c, hintTimeout, "", (*manage.Client).Map)
	return m
}

// whereIs says what the user may have meant by a missing VDI or snapshot. The text begins with a
// semicolon, or is empty.
func whereIs(m *state.Map, name, tag string) string {
	for _, it := range m.TrashOf(name) {
		switch {
		case it.Kind == state.TrashedVDI && m.Working(name) == nil && (tag == "" || it.Snapshot(tag) != nil):
			return "; it is in the trash: " + backup.Suggest("vdi undelete", []string{name}) + " brings it back"
		case it.Kind == state.TrashedSnapshots && tag != "" && it.Snapshot(tag) != nil:
			return "; it is in the trash: " + backup.Suggest("vdi undelete", []string{name + ":" + tag}) + " brings it back"
		}
	}
	if snapshot := cmdline.ResolveAt(m, name); snapshot != name && tag == "" {
		return "; a VDI may have had this name, so for the snapshot write " + state.Quote(snapshot)
	}
	if state.IsPattern(name) && m.Newest(name) == nil {
		return "; this command takes no pattern: " + backup.Suggest("vdi list", []string{name}) + " shows the names"
	}
	var known []string
	if m.Newest(name) == nil {
		for _, v := range manage.Living(m) {
			known = append(known, v.Name)
		}
		return cmdline.SuggestName(slices.Compact(known), name)
	}
	for _, v := range m.Snapshots(name) {
		known = append(known, v.Tag)
	}
	return cmdline.SuggestName(known, tag)
}

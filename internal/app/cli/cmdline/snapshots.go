package cmdline

import (
	"errors"
	"flag"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// argumentBytesMax is more than any NAME:TAG has, also that of a deleted VDI.
const argumentBytesMax = 1024

// ErrTagsDiffer refuses several NAME:TAG that one -s cannot stand for.
var ErrTagsDiffer = errors.New("give each name the same tag")

// SplitSnapshots returns a context in which NAME:TAG has become NAME -s TAG, for the kinds of
// arguments that ask for it. With an error it returns in. A name that may be NAME@TAG goes through
// resolve first.
func (c *Command) SplitSnapshots(in *cli.Context, resolve func(string) string) (*cli.Context, error) {
	var tags []string
	args, flagged := in.Args().Slice(), in.IsSet("snapshot")
	for i, arg := range args {
		kind := c.Arg(i).Kind
		switch {
		case !kind.NamesVDI():
			continue
		case len(arg) > argumentBytesMax:
			return in, errors.New("the name is longer than 255 bytes")
		case !flagged:
			args[i] = resolve(arg)
		}
		switch name, tag, tagged := strings.Cut(args[i], ":"); {
		case kind == VDI:
		case tagged && (name == "" || tag == ""): // an empty variable must not select the VDI itself
			return in, fmt.Errorf("'%s' is not NAME:TAG", arg)
		case tagged && flagged:
			return in, fmt.Errorf("%s names a snapshot already: leave out -s", arg)
		case kind != OwnTag:
			args[i], tags = name, append(tags, tag)
		}
	}
	switch tags = slices.Compact(tags); {
	case len(tags) > 1:
		return in, ErrTagsDiffer
	case len(tags) == 1 && tags[0] != "":
		if err := in.Set("snapshot", tags[0]); err != nil {
			return in, err
		}
	}
	return WithArgs(in, args...), nil
}

// WithArgs returns a context that shares the flags of in, and has other arguments.
func WithArgs(in *cli.Context, args ...string) *cli.Context {
	var set flag.FlagSet
	set.Parse(append([]string{"--"}, args...)) // cannot fail, since there are no flags
	out := cli.NewContext(in.App, &set, in)
	out.Command = in.Command
	return out
}

// ResolveAt turns NAME@TAG, as zfs and rbd write it, into NAME:TAG. Names may contain @, so the
// longest one that m knows wins. The trash counts too: a repeated deletion of the VDI a@b must not
// take a snapshot of a. A pattern, or a text that has a tag already, stays as it is.
func ResolveAt(m *state.Map, text string) string {
	known := func(name string) bool { return m.Newest(name) != nil || len(m.TrashOf(name)) > 0 }
	if m == nil || strings.ContainsAny(text, ":*?[") || known(text) {
		return text
	}
	for i := len(text) - 2; i > 0; i-- {
		if text[i] == '@' && known(text[:i]) {
			return text[:i] + ":" + text[i+1:]
		}
	}
	return text
}

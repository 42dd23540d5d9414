package cliflags

import (
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/vdi/offline"
)

// Offline returns the options. prefix begins each description.
func Offline(prefix string) []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "stale", Usage: prefix + "use out-of-date copies where no current one exists"},
		&cli.BoolFlag{Name: "holes", Usage: prefix + "read missing data as zeros, and report each such range"},
		&cli.StringFlag{Name: "layer", Usage: prefix + "add layers that the cluster map does not know: `VID,...`"},
	}
}

// OfflineOptions returns what the command line asks for, keys included. With --holes, report gets
// the missing ranges. An error is one of usage.
func OfflineOptions(c *cli.Context, report func(offline.Gap)) (o offline.Options, err error) {
	o.Stale = c.Bool("stale")
	if c.Bool("holes") {
		o.Holes = report
	}
	if c.IsSet("layer") {
		for text := range strings.SplitSeq(c.String("layer"), ",") {
			vid, err := offline.ParseLayer(text)
			if err != nil {
				return o, err
			}
			o.Layers = append(o.Layers, vid)
		}
	}
	o.Keys, err = KeySource(c)
	return o, err
}

// Unreadable says which parts of a VDI cannot be read with these options, and what helps. It is ""
// if there are none.
func Unreadable(h offline.Health, o offline.Options) string {
	var what, help []string
	if len(h.Missing) > 0 && o.Holes == nil {
		what = append(what, fmt.Sprintf("%d of its %d placement groups have no copy in these directories", len(h.Missing), h.Groups))
	}
	if len(h.Undecodable) > 0 && o.Holes == nil {
		what = append(what, fmt.Sprintf("%d of its %d placement groups have too few shards of their encoded blocks in these directories", len(h.Undecodable), h.Groups))
	}
	if len(what) > 0 {
		help = append(help, "--holes to get zeros for missing data")
	}
	if len(h.Stale) > 0 && !o.Stale {
		what = append(what, fmt.Sprintf("%d of its %d placement groups have only out-of-date copies", len(h.Stale), h.Groups))
		help = append(help, "--stale to accept out-of-date data")
	}
	if len(what) == 0 {
		return ""
	}
	return strings.Join(what, ", and ") + "; add the directories of more nodes, or use " + strings.Join(help, " and ")
}

// groupsNamed is how many groups a message names.
const groupsNamed = 16

// Doubts says in which ways an image may differ from what was written last, one sentence each.
func Doubts(h offline.Health, o offline.Options, im *offline.Image) (list []string) {
	if len(h.Stale) > 0 && o.Stale {
		names := strings.Trim(fmt.Sprintf("%x", h.Stale[:min(len(h.Stale), groupsNamed)]), "[]")
		if len(h.Stale) > groupsNamed {
			names += " ..."
		}
		list = append(list, fmt.Sprintf("the image may lack writes and mix different times: %d of %d placement groups are read from out-of-date copies (%s)",
			len(h.Stale), h.Groups, names))
	}
	if len(h.Missing) > 0 && o.Holes != nil {
		list = append(list, fmt.Sprintf("%d of %d placement groups have no copy, and read as zeros", len(h.Missing), h.Groups))
	}
	if len(h.Undecodable) > 0 && o.Holes != nil {
		list = append(list, fmt.Sprintf("%d of %d placement groups have too few shards, and some of their encoded blocks read as zeros", len(h.Undecodable), h.Groups))
	}
	if h.Pending > 0 {
		list = append(list, fmt.Sprintf("its restore or import was incomplete, so up to %d MiB are missing", h.Pending>>20))
	}
	for _, l := range h.Newer {
		if !slices.Contains(o.Layers, l.Vid) {
			list = append(list, fmt.Sprintf("layer %06x is newer than the cluster map and is left out", l.Vid))
		}
	}
	if size := im.VDI().Size; uint64(im.Size()) > size {
		list = append(list, fmt.Sprintf("the added layers reach beyond the VDI's %d bytes: the image has %d", size, im.Size()))
	}
	return list
}

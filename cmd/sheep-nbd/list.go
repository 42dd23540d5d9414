package main

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/app/nbdkernel"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// deviceRow is one attached device. A device of another program has no Cluster and no VDI.
type deviceRow struct {
	Device      string `json:"device"`
	Size        uint64 `json:"size"`
	ReadOnly    bool   `json:"readOnly"`
	Connections int    `json:"connections"`
	Served      bool   `json:"served"`             // a sheep-nbd runs for it
	Detached    bool   `json:"detached,omitempty"` // it stays only until its last user closes it
	Backend     string `json:"backend"`
	Cluster     string `json:"cluster,omitempty"`
	VDI         string `json:"vdi,omitempty"` // NAME or NAME:SNAP
}

// listDevices prints what is attached.
func listDevices(out io.Writer, asJSON bool) error {
	if !nbdkernel.Loaded() {
		return connectError{nbdkernel.ErrNoModule}
	}
	devices, err := nbdkernel.List()
	if err != nil {
		return err
	}
	rows := []deviceRow{}
	for _, d := range devices {
		row := deviceRow{Device: nbdkernel.DeviceName(d.Index), Size: d.Size, ReadOnly: d.ReadOnly, Detached: d.Detached, Backend: d.Backend}
		row.Served, row.Connections = nbdkernel.Served(d.Index)
		row.Cluster, row.VDI = splitBackend(d.Backend)
		rows = append(rows, row)
	}
	if asJSON {
		return output.Value(out, rows)
	}
	table := tabwriter.NewWriter(out, 0, 8, 2, ' ', 0)
	fmt.Fprintln(table, "Device\tSize\tMode\tConnections\tState\tBackend")
	for _, r := range rows {
		mode, how := "rw", "served"
		if r.ReadOnly {
			mode = "ro"
		}
		switch {
		case r.Detached:
			how = "detached, still in use"
		case !strings.HasPrefix(r.Backend, backendPrefix):
			how = "not ours"
		case !r.Served:
			how = "waits for sheep-nbd"
		}
		fmt.Fprintf(table, "%s\t%s\t%s\t%d\t%s\t%s\n", r.Device, units.Human(r.Size), mode, r.Connections, how, cmp.Or(r.Backend, "-"))
	}
	return table.Flush()
}

// splitBackend reads what backendName wrote. Both results are empty for any other text.
func splitBackend(backend string) (cluster, target string) {
	rest, ours := strings.CutPrefix(backend, backendPrefix)
	first, last := strings.Index(rest, "/"), strings.LastIndex(rest, "/")
	if !ours || first == last {
		return "", ""
	}
	return rest[:first], rest[first+1 : last]
}

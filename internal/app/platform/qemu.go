package platform

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
)

// ParseName reads QEMU's three ways to name an NBD export. Any other name is that of a File.
func ParseName(name string) (d Disk) {
	if text, ok := strings.CutPrefix(name, "json:"); ok {
		return parseOptions(text).disk()
	}
	if u, err := url.Parse(name); err == nil && strings.HasPrefix(u.Scheme, "nbd") && u.Opaque == "" {
		return Disk{Path: u.Query().Get("socket"), Host: u.Hostname(), Port: u.Port(), Export: strings.TrimPrefix(u.Path, "/")}
	}
	server, ok := strings.CutPrefix(name, "nbd:")
	if !ok {
		return Disk{Kind: File, Path: name}
	}
	server, d.Export, _ = strings.Cut(server, ":exportname=")
	if path, unix := strings.CutPrefix(server, "unix:"); unix {
		d.Path = path
	} else {
		d.Host, d.Port, _ = net.SplitHostPort(server)
	}
	return d
}

// options describe one of QEMU's block nodes. Dots join the keys of nested nodes.
type options map[string]string

// parseOptions reads JSON, or KEY=VALUE,... in which two commas stand for one.
func parseOptions(text string) options {
	o := options{}
	var tree map[string]any
	if json.Unmarshal([]byte(text), &tree) == nil {
		o.add("", tree)
		return o
	}
	for pair := range strings.SplitSeq(strings.ReplaceAll(text, ",,", "\x00"), ",") {
		key, value, found := strings.Cut(strings.ReplaceAll(pair, "\x00", ","), "=")
		if o[key] = value; !found {
			o[key] = "on"
		}
	}
	return o
}

func (o options) add(prefix string, tree map[string]any) {
	for key, value := range tree {
		if nested, ok := value.(map[string]any); ok {
			o.add(prefix+key+".", nested)
		} else {
			o[prefix+key] = fmt.Sprint(value)
		}
	}
}

// disk returns where the node has its own data, below any formats and filters.
func (o options) disk() Disk {
	own := options{}
	for key, value := range o {
		own[strings.TrimPrefix(strings.ReplaceAll(key, "file.", ""), "server.")] = value
	}
	if name := cmp.Or(own["filename"], own["file"]); name != "" {
		return ParseName(name)
	}
	return Disk{Path: own["path"], Host: own["host"], Port: own["port"], Export: own["export"]}
}

// parseCommand returns the disks in QEMU's arguments.
func parseCommand(args []string) (disks []Disk) {
	var nodes []options
	attached := map[string]bool{} // by the name of a node that a device has
	for i := 1; i < len(args); i++ {
		switch strings.Replace(args[i-1], "--", "-", 1) {
		case "-drive", "-blockdev":
			nodes = append(nodes, parseOptions(args[i]))
		case "-device":
			attached[parseOptions(args[i])["drive"]] = true
		case "-cdrom":
			nodes = append(nodes, options{"file": args[i], "media": "cdrom"})
		case "-hda", "-hdb", "-hdc", "-hdd":
			nodes = append(nodes, options{"file": args[i]})
		}
	}
	// A node has the mode of those that use it, which come later. So a backing store is writable.
	// A device uses a node in the mode of that node.
	written := map[string]bool{} // by the name of a used node
	for _, o := range slices.Backward(nodes) {
		name := cmp.Or(o["node-name"], o["id"])
		writes, used := written[name]
		if name == "" || !used || !writes && (attached[name] || o["id"] != "" && o["if"] != "none") {
			writes = o["media"] != "cdrom" && !slices.Contains([]string{"on", "yes", "true"}, cmp.Or(o["read-only"], o["readonly"]))
		}
		for key, value := range o {
			if strings.HasSuffix(key, "file") || strings.HasSuffix(key, "backing") {
				written[value] = written[value] || writes
			}
		}
		d := o.disk()
		d.ReadOnly = !writes
		disks = append(disks, d)
	}
	return disks
}

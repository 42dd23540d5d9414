package main

import (
	"context"
	"encoding/xml"
	"fmt"
	"regexp"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/app/libvirt"
	"github.com/sheepdog-go/sheepdog/internal/plain"
)

// The disks of libvirt. Their arguments are the VDI, the socket and the target.
const (
	nbdDiskXML = `<disk type='network' device='disk'>
  <driver name='qemu' type='raw' cache='none' discard='unmap'/>
  <source protocol='nbd' name='%[1]s'>
    <host transport='unix' socket='%[2]s'/>
    <reconnect delay='300'/>
  </source>
  <target dev='%[3]s' bus='virtio'/>
</disk>
`
	vhostDiskXML = `<disk type='vhostuser' device='disk'>
  <driver name='qemu' type='raw'/>
  <source type='unix' path='%[2]s'>
    <reconnect enabled='yes' timeout='1'/>
  </source>
  <target dev='%[3]s' bus='virtio'/>
</disk>
`
	socketPathMax = 107 // bytes, see unix(7)
)

var virtioTarget = regexp.MustCompile(`^vd[a-z]{1,3}$`)

func (s *shell) vdiXMLCommand() *command {
	return &command{Command: cli.Command{Name: "xml", Usage: "print the disk element with which a libvirt guest uses a VDI", Action: s.vdiXML, Flags: withAsk(snapshotFlag,
		&cli.StringFlag{Name: "target", Value: "vda", Usage: "the disk's `NAME` in the guest's definition"},
		&cli.BoolFlag{Name: "vhost-user", Usage: "use vhost-user instead of NBD; the guest needs shared memory"})},
		Topic: "Basics", Args: []argument{snapshotArg}, Values: values{"snapshot": cmdline.Snapshots},
		Examples: []string{"sheep vdi xml vm1", "sheep vdi xml data --target vdb --vhost-user"}}
}

func (s *shell) vdiXML(c *cli.Context) error {
	name, snap := c.Args().First(), c.String("snapshot")
	export := name
	if c.IsSet("snapshot") {
		export += ":" + snap
	}
	if c.Bool("raw") || c.Bool("json") {
		return usagef("%s prints only XML", c.Command.HelpName)
	}
	if c.IsSet("snapshot") && (snap == "" || strings.Contains(snap, "/")) {
		return usagef("%s: the tag '%s' cannot name a socket: give the snapshot's number", c.Command.HelpName, snap)
	}
	text, err := diskXML(export, c.String("target"), c.Bool("vhost-user"))
	if err != nil {
		return err
	}
	err = s.send(c, "Failed to find VDI "+name, func(m *manage.Client, ctx context.Context) error {
		_, v, err := m.Find(ctx, name, snap)
		if err == nil && !c.Bool("vhost-user") { // libvirt refuses <shareable/> and <readonly/> for that
			version, _ := libvirt.Run(ctx, "virsh", "--version") // without it, the XML is for another host
			text = fitNBDDisk(text, v.Shared, version)
			if snap != "" {
				text = strings.Replace(text, "</disk>", "  <readonly/>\n</disk>", 1)
			}
		}
		return err
	})
	if err == nil {
		s.printf("%s", plain.Lines(text))
	}
	return err
}

// withoutReconnect matches the versions of libvirt before 9.2, whose schema lacks that element.
var withoutReconnect = regexp.MustCompile(`^([0-8]|9\.[01])\.`)

// fitNBDDisk adapts the XML to the VDI, and to the version of libvirt.
func fitNBDDisk(text string, shared bool, version string) string {
	if withoutReconnect.MatchString(version) {
		text = strings.Replace(text, "    <reconnect delay='300'/>\n", "", 1)
	}
	if shared {
		text = strings.Replace(text, "</disk>", "  <shareable/>\n</disk>", 1)
	}
	return text
}

// diskXML names the socket of sheep-nbd@NAME.service, which libvirt's hook starts.
func diskXML(name, target string, vhost bool) (string, error) {
	socket := "/run/sheep-nbd/" + name + ".sock"
	if !virtioTarget.MatchString(target) {
		return "", usagef("Invalid --target '%s': use vda, vdb and so on", target)
	}
	if len(socket) > socketPathMax {
		return "", usagef("The name of VDI %s is %d bytes too long for a socket: rename the VDI", name, len(socket)-socketPathMax)
	}
	escaped := func(text string) string {
		var b strings.Builder
		xml.EscapeText(&b, []byte(text))
		return b.String()
	}
	form := nbdDiskXML
	if vhost {
		form = vhostDiskXML
	}
	return fmt.Sprintf(form, escaped(name), escaped(socket), target), nil
}

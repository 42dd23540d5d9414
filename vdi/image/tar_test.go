package image

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"testing"
)

// manifest returns an OVF descriptor with an empty disk, a CD, and a disk for each file.
func manifest(files ...string) string {
	references, disks := `<File ovf:id="cd" ovf:href="cd.img"/>`, `<Disk ovf:diskId="empty"/>`
	for i, file := range files {
		references += fmt.Sprintf(`<File ovf:id="f%d" ovf:href="%s"/>`, i, file)
		disks += fmt.Sprintf(`<Disk ovf:fileRef="f%d"/>`, i)
	}
	return `<?xml version="1.0" encoding="ISO-8859-1"?><Envelope xmlns:ovf="urn:ovf">` +
		"<References>" + references + "</References><DiskSection>" + disks + "</DiskSection></Envelope>"
}

func TestChoiceFromArchive(t *testing.T) {
	disk := workshop(t, "tar")
	for file, text := range map[string]string{
		"one.ovf":      manifest("a.img"),
		"two.ovf":      manifest("a.img", "disk"),
		"nameless.ovf": manifest("disk"),
		"escaped.ovf":  manifest("a%20b.img"),
		"chunked.ovf":  manifest(`b.img" ovf:chunkSize="1048576`, "a.img"),
		"dangling.ovf": strings.Replace(manifest("a.img"), `id="f0"`, `id="other"`, 1),
	} {
		os.WriteFile(file, []byte(text), 0o600)
	}
	shell(t, `mkdir boot etc vm vm/doc
		for f in a.img 'a b.img' boot/initrd.img vm/a.img; do cp disk "$f"; done
		for f in cd.img b.img.000000000 etc/hostname vm/doc/README; do echo other >$f; done`)
	for members, refusal := range map[string]string{
		"one.ovf cd.img a.img disk":         "",
		"./a.img disk ./one.ovf":            "",
		"nameless.ovf cd.img disk":          "",
		"escaped.ovf 'a b.img'":             "",
		"vm":                                "",
		"two.ovf a.img":                     "several disks",
		"a.img two.ovf disk":                "several disks",
		"one.ovf nameless.ovf a.img":        "several disks",
		"chunked.ovf b.img.000000000 a.img": "numbered chunks",
		"one.ovf cd.img":                    `lacks the disk "a.img"`,
		"cd.img one.ovf":                    `lacks the disk "a.img"`,
		"cd.img disk nameless.ovf":          "before the manifest",
		"dangling.ovf a.img":                "unknown file",
		"boot etc":                          "no manifest",
		"a.img disk":                        "no manifest",
	} {
		shell(t, "tar cf archive "+members)
		got, err := diskOf(t, "archive")
		if refusal == "" && (err != nil || !bytes.Equal(got, disk)) || refusal != "" && !strings.Contains(fmt.Sprint(err), refusal) {
			t.Errorf("%s: %d bytes, %v", members, len(got), err)
		}
	}
}

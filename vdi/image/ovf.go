package image

import (
	"bytes"
	"encoding/xml"
	"fmt"
	"io"
	"net/url"
	"slices"
)

// manifestBytesMax bounds an OVF descriptor. Those with long licence texts have some 100 KiB.
const manifestBytesMax = 16 << 20

// ovfFile is a file that an OVF descriptor refers to.
type ovfFile struct {
	ID        string `xml:"id,attr"`
	Name      string `xml:"href,attr"`
	ChunkSize string `xml:"chunkSize,attr"` // if set, the file comes as NAME.000000000 and so on
}

type ovfDisk struct {
	File string `xml:"fileRef,attr"` // an ovfFile's ID; "": the disk is created empty
}

// manifestDisks returns the files that hold disks according to an OVF descriptor. If it has no
// section for disks, their names decide. It returns none for text that is not XML.
func manifestDisks(text []byte) (disks []ovfFile, err error) {
	var envelope struct {
		Files []ovfFile `xml:"References>File"`
		Disks []ovfDisk `xml:"DiskSection>Disk"`
		Older []ovfDisk `xml:"Section>Disk"` // before OVF 1.0
	}
	d := xml.NewDecoder(bytes.NewReader(text))
	// All that matters here is ASCII, whatever the descriptor calls its encoding.
	d.CharsetReader = func(_ string, in io.Reader) (io.Reader, error) { return in, nil }
	if d.Decode(&envelope) != nil {
		return nil, nil
	}
	for i, f := range envelope.Files {
		if name, err := url.PathUnescape(f.Name); err == nil {
			envelope.Files[i].Name = name
		}
	}
	described := slices.Concat(envelope.Disks, envelope.Older)
	if len(described) == 0 {
		return slices.DeleteFunc(envelope.Files, func(f ovfFile) bool { return !diskName(f.Name) }), nil
	}
	for _, disk := range described {
		if disk.File == "" {
			continue
		}
		i := slices.IndexFunc(envelope.Files, func(f ovfFile) bool { return f.ID == disk.File })
		if i < 0 {
			return nil, fmt.Errorf("a disk refers to the unknown file %q", disk.File)
		}
		disks = append(disks, envelope.Files[i])
	}
	return disks, nil
}

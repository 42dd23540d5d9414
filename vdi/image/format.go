// Package image moves the data of VDIs: import, export, preallocation, full copies and shrinking.
//
// It also knows disk images: which format a file has, how it is unpacked, whether it is
// complete, and how qemu-img reads and writes it.
package image

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// Raw is the format of a file that has a disk's bytes and nothing else.
const Raw = "raw"

// Formats are all that images may have.
var Formats = []string{Raw, "qcow2", "vmdk", "vhd", "vhdx", "vdi"}

// CheckFormat refuses what is none of Formats.
func CheckFormat(name string) error {
	if slices.Contains(Formats, name) {
		return nil
	}
	return fmt.Errorf("unknown format '%s': use %s or %s", name, strings.Join(Formats[:len(Formats)-1], ", "), Formats[len(Formats)-1])
}

// driver is the name that qemu-img has for a format.
func driver(format string) string {
	if format == "vhd" {
		return "vpc"
	}
	return format
}

// outputOptions have qemu-img write an image of this format.
func outputOptions(format string) []string {
	if format == "vhd" { // or the size is rounded to cylinders
		return []string{"-O", driver(format), "-o", "force_size=on"}
	}
	return []string{"-O", format}
}

// A kind of file: one of Formats, a wrapping around an image, or something that is refused.
type kind struct {
	name    string
	endings string // of file names, separated by spaces
	at      int
	marks   []string // one of which it has at that offset
	refusal string   // "": it is read
}

const (
	unpackFirst = "unpack it first"
	convertIt   = "convert it to qcow2 with qemu-img first"
	restoreIt   = "restore it to a disk image with the program that made it"
)

var kinds = []kind{
	{"qcow2", ".qcow2", 0, []string{"QFI\xfb"}, ""},
	{"vmdk", ".vmdk", 0, []string{vmdkHosted, vmdkVMFS, "# Disk DescriptorFile"}, ""},
	{"vhd", ".vhd .vpc", 0, []string{vhdCookie}, ""},
	{"vhdx", ".vhdx", 0, []string{"vhdxfile"}, ""},
	{"vdi", ".vdi", 0x40, []string{"\x7f\x10\xda\xbe"}, ""},

	{"gzip", ".gz", 0, []string{"\x1f\x8b\x08"}, ""},
	{"xz", ".xz", 0, []string{"\xfd7zXZ\x00"}, ""},
	{"zstd", ".zst .zstd", 0, []string{"\x28\xb5\x2f\xfd", "\x50\x2a\x4d\x18"}, ""}, // pzstd begins with a skippable frame
	{"bzip2", ".bz2", 4, []string{"1AY&SY"}, ""},
	{"tar", ".ova .tar .tgz .txz", 257, []string{"ustar"}, ""},

	{"a zip archive", ".zip", 0, []string{"PK\x03\x04"}, unpackFirst},
	{"a 7z archive", ".7z", 0, []string{"7z\xbc\xaf\x27\x1c"}, unpackFirst},
	{"a rar archive", ".rar", 0, []string{"Rar!\x1a\x07"}, unpackFirst},
	{"compressed by lz4", ".lz4", 0, []string{"\x04\x22\x4d\x18", "\x02\x21\x4c\x18"}, unpackFirst},
	{"compressed by lzma", ".lzma", 0, []string{"\x5d\x00\x00"}, unpackFirst},
	{"compressed by lzip", ".lz", 0, []string{"LZIP\x01"}, unpackFirst},
	{"compressed by lzop", ".lzo", 0, []string{"\x89LZO\x00"}, unpackFirst},
	{"the delta of a VMware snapshot", "", 0, []string{"\xbe\xba\xfe\xca\x00\x00\x00\x00"}, "import its descriptor, the small .vmdk file beside it, with --other-files"},
	{"a qcow image", ".qcow", 0, nil, convertIt},
	{"a QED image", ".qed", 0, []string{"QED\x00"}, convertIt},
	{"a Parallels image", ".hds", 0, []string{"WithoutFreeSpace", "WithouFreSpacExt"}, convertIt},
	{"a Bochs image", "", 0, []string{"Bochs Virtual HD Image"}, convertIt},
	{"an Apple disk image", ".dmg", 0, nil, convertIt},
	{"an Apple sparse image", ".asif .sparseimage", 0, []string{"shdw\x00\x00\x00\x01", "sprs\x00\x00\x00"}, "convert it to a raw image on a Mac first"},
	{"an Android sparse image", ".simg", 0, []string{"\x3a\xff\x26\xed"}, "convert it with simg2img first"},
	{"a Proxmox VE backup", ".vma", 0, []string{"VMA\x00"}, restoreIt},
	{"a Veeam backup", ".vbk .vib .vrb", 0, nil, restoreIt},
	{"an Acronis or Macrium backup", ".tib .tibx .mrimg .mrimgx", 0, nil, restoreIt},
	{"a ZFS stream", "", 8, []string{"\xac\xcb\xba\xf5\x02\x00\x00\x00"}, "receive it with `zfs receive`, and import the volume"},
	{"an encrypted file", "", 0, []string{"age-encryption.org/v1\n", "Salted__", "-----BEGIN PGP MESSAGE"}, "decrypt it first"},
	{"a partclone image", "", 0, []string{"partclone-image"}, restoreIt},
	{"a Windows imaging file", ".wim", 0, []string{"MSWIM\x00"}, restoreIt},
	{"an export of Ceph RBD", "", 0, []string{"rbd diff v", "rbd image v2"}, restoreIt},
	{"a Sheepdog backup", "", 0, []string{"sheepbak"}, "`sheep vdi restore` reads it"},
	{"the description of a virtual machine", ".ovf .vmx", 0, nil, "import the disk image beside it"},
}

// webPage matches what servers send in place of a file.
var webPage = regexp.MustCompile(`(?i)^(\x{feff})?\s*(<!doctype |<html|<head|<body|<\?xml|<!--|<error>|\{\s*"[\w-]+"\s*:|(\d{3}:? )?not found|version https://git-lfs)`)

// headBytes is how much of a file detect needs.
const headBytes = 512

// byContent returns the kind of a file that begins so, or nil.
func byContent(head []byte) *kind {
	for i, k := range kinds {
		for _, mark := range k.marks {
			if len(head) >= k.at && bytes.HasPrefix(head[k.at:], []byte(mark)) {
				return &kinds[i]
			}
		}
	}
	if webPage.Match(head) && !bytes.ContainsRune(head, 0) {
		return &kind{name: "a web page or other text", refusal: "perhaps its download failed"}
	}
	return nil
}

// Container describes a file that begins so, such as "a qcow2 file". It returns "" for what may be
// the bytes of a disk. readable says that an import would take the disk out of it.
func Container(head []byte) (what string, readable bool) {
	switch k := byContent(head[:min(len(head), headBytes)]); {
	case k == nil:
		return "", false
	case k.refusal != "":
		return k.name, false
	default:
		return "a " + k.name + " file", true
	}
}

// namedRaw reports whether a file is named like a raw disk, or like the raw part of a vmdk.
func namedRaw(file string) bool {
	file = strings.ToLower(file)
	return strings.HasSuffix(file, ".raw") || strings.HasSuffix(file, "-flat.vmdk")
}

// byName returns the kind that a file's name ends with, or nil.
func byName(file string) *kind {
	file = strings.ToLower(file)
	if namedRaw(file) {
		return nil
	}
	for i, k := range kinds {
		if slices.Contains(strings.Fields(k.endings), filepath.Ext(file)) {
			return &kinds[i]
		}
	}
	return nil
}

func (k *kind) isFormat() bool { return slices.Contains(Formats, k.name) }

// unwrapped is a compressed file's name without the ending of its compression.
func unwrapped(file string) string {
	if k := byName(file); k != nil && decoders[k.name] != nil {
		return strings.TrimSuffix(file, filepath.Ext(file))
	}
	return file
}

const rawHint = "(or use --format raw, if these are the bytes of a disk)"

// detect says what a file is that begins so: one of Formats, a compression or "tar". It is raw only
// if neither its content nor its name says otherwise. A name and a content that disagree are
// refused.
func detect(head []byte, file string) (string, error) {
	k, named := byContent(head), byName(file)
	switch {
	case k != nil && k.refusal == "" && namedRaw(file):
		other := "rename it"
		if k.isFormat() {
			other = "use --format " + k.name
		}
		return "", fmt.Errorf("its name says raw, but it begins like a %s file: %s if it is one %s", k.name, other, rawHint)
	case k != nil && k.refusal != "":
		return "", fmt.Errorf("it is %s: %s %s", k.name, k.refusal, rawHint)
	case k != nil:
		return k.name, nil
	case named == nil:
		return Raw, nil
	case named.name == "vhd": // a fixed one has only a footer
		return named.name, nil
	case named.refusal != "":
		return "", fmt.Errorf("its name says that it is %s: %s %s", named.name, named.refusal, rawHint)
	}
	return "", fmt.Errorf("its name says %s, but it does not begin like such a file %s", named.name, rawHint)
}

// OutputOf returns the format and the compression that a new file's name asks for. format, if not
// "", takes the place of the former.
func OutputOf(file, format string) (_, compression string, err error) {
	k := byName(file)
	if k != nil && encoders[k.name] != nil {
		file, compression = unwrapped(file), k.name
		k = byName(file)
	}
	switch {
	case format != "":
		return format, compression, nil
	case k == nil:
		return Raw, compression, nil
	case k.isFormat():
		return k.name, compression, nil
	}
	return "", "", fmt.Errorf("sheep writes no %s files: end the name with .raw, .qcow2, .vmdk, .vhd, .vhdx or .vdi, and add .gz, .xz or .zst to compress it", filepath.Ext(file))
}

const (
	qcow2Corrupt   = 1 << 1 // incompatible feature: QEMU has found its tables damaged
	qcow2DataFile  = 1 << 2 // incompatible feature: the data is in another file
	vmdkDescriptor = 0x200  // where QEMU looks for the words about a parent
	vmdkWords      = 10 << 10
)

// namesFiles says whether an image has parts, or a backing file, in other files. Whoever made the
// image chose their names, and qemu-img would read whatever they are.
func namesFiles(r io.ReaderAt, format string) (bool, error) {
	head := make([]byte, vmdkDescriptor+vmdkWords)
	n, err := r.ReadAt(head, 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return false, err
	}
	switch format {
	case "qcow2":
		backing := binary.BigEndian.Uint64(head[8:])
		extended := binary.BigEndian.Uint32(head[4:]) >= 3
		return backing != 0 || extended && binary.BigEndian.Uint64(head[72:])&qcow2DataFile != 0, nil
	case "vmdk":
		alone := bytes.HasPrefix(head, []byte(vmdkVMFS)) || bytes.HasPrefix(head, []byte(vmdkHosted)) && binary.LittleEndian.Uint64(head[12:]) != 0
		return !alone || bytes.Contains(head[:n], []byte("parentFileNameHint")), nil
	}
	return false, nil
}

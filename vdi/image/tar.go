package image

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"
)

// companionBytesMax is how large the other files of an archive without a manifest may be together.
// That is enough for a README or a machine's settings, and too little for another disk.
const companionBytesMax = 1 << 20

const unpackTar = "unpack it with tar, and import the disk image"

// contents is what has been seen of a tar archive.
type contents struct {
	listed []string // the disks that OVF manifests name
	disk   string   // the file that was unpacked
	others []string // all other entries except directories
	bytes  uint64   // of the others, capped at more than companionBytesMax

	checksums []checksum // from .mf files
	digests   digests    // of the disk
}

// untar takes the only disk image out of a tar archive, such as an OVA. The archive can be read
// only once, so it unpacks the likely file when that comes by, and decides at the end.
func (im *Image) untar(ctx context.Context, in io.Reader, layers int) error {
	archive := tar.NewReader(in)
	layer := strict{archive, "tar"}
	var c contents
	for {
		h, err := archive.Next()
		if err == io.EOF {
			break
		}
		if err != nil {
			return layer.explain(err)
		}
		name, regular := path.Clean(h.Name), h.FileInfo().Mode().IsRegular()
		switch {
		case h.Typeflag == tar.TypeDir || h.Typeflag == tar.TypeXGlobalHeader:
		case strings.HasPrefix(path.Base(name), "._"): // macOS puts a file's metadata there
		case regular && strings.EqualFold(path.Ext(name), ".ovf"):
			err = c.addManifest(name, layer)
		case regular && strings.EqualFold(path.Ext(name), ".mf"):
			var text []byte
			text, err = io.ReadAll(io.LimitReader(layer, companionBytesMax))
			c.checksums = append(c.checksums, parseChecksums(text, path.Dir(name))...)
		case !regular || !c.mayBeDisk(name):
			c.others = append(c.others, name)
			c.bytes += uint64(min(h.Size, companionBytesMax+1))
		case c.disk != "":
			err = severalDisks(c.disk, name)
		default:
			c.disk = name
			if len(c.listed)+len(c.checksums) > 0 { // it is an OVA
				c.digests = newDigests(c.checksums)
			}
			if err = im.unpackMember(ctx, c.digests.of(layer), name, layers); err != nil {
				err = fmt.Errorf("%q in it: %w", name, err)
			}
		}
		if err != nil {
			return err
		}
	}
	if _, err := io.Copy(io.Discard, in); err != nil { // a compression has its checksum at the end
		return err
	}
	if err := c.doubt(); err != nil || !c.digests.contradict(c.checksums, c.disk) {
		return err
	}
	return im.doubt(fmt.Sprintf("its disk %q does not have the checksum that its .mf file states: download or copy it again", c.disk))
}

// unpackMember reads all of an archive's disk into a temporary file, because the rest of the
// archive is still to be checked.
func (im *Image) unpackMember(ctx context.Context, in io.Reader, name string, layers int) error {
	err := im.unpack(ctx, in, name, layers)
	if err == nil && im.Stream != nil {
		err = im.spool(ctx, im.Stream)
	}
	if err == nil {
		_, err = io.Copy(io.Discard, in)
	}
	return err
}

func severalDisks(a, b string) error {
	return fmt.Errorf("it holds several disks, %q and %q: unpack it with tar, and import each", a, b)
}

func (c *contents) addManifest(name string, in io.Reader) error {
	text, err := io.ReadAll(io.LimitReader(in, manifestBytesMax))
	if err != nil {
		return err
	}
	disks, err := manifestDisks(text)
	if err != nil {
		return fmt.Errorf("its manifest %q cannot be read (%v): %s", name, err, unpackTar)
	}
	for _, d := range disks {
		file := path.Join(path.Dir(name), d.Name)
		if d.ChunkSize != "" {
			return fmt.Errorf("its disk %q is cut into numbered chunks: "+
				"unpack it with tar, join the chunks in their order with cat, and import the result", file)
		}
		if !slices.Contains(c.listed, file) {
			c.listed = append(c.listed, file)
		}
	}
	if len(c.listed) > 1 {
		return severalDisks(c.listed[0], c.listed[1])
	}
	return nil
}

func (c *contents) mayBeDisk(name string) bool {
	if len(c.listed) > 0 {
		return name == c.listed[0]
	}
	return diskName(name)
}

// doubt returns nil if the unpacked file surely is the archive's only disk: a manifest says so, or
// all other files are small and lie in or beneath its directory.
func (c *contents) doubt() error {
	switch {
	case len(c.listed) > 0 && c.disk == c.listed[0]:
		return nil
	case len(c.listed) > 0 && slices.Contains(c.others, c.listed[0]):
		return fmt.Errorf("its disk %q is a link, or comes before the manifest: %s", c.listed[0], unpackTar)
	case len(c.listed) > 0:
		return fmt.Errorf("it lacks the disk %q that its manifest names: download or copy it again", c.listed[0])
	case c.disk == "":
		return errors.New("it is a tar archive, and no file in it is named like a disk image: " + unpackTar + " " + rawHint)
	}
	dir, _ := path.Split(c.disk)
	elsewhere := func(name string) bool { return !strings.HasPrefix(name, dir) }
	if c.bytes > companionBytesMax || slices.ContainsFunc(c.others, elsewhere) {
		return fmt.Errorf("it has other files besides %q, and no manifest says that this one is its only disk: %s",
			c.disk, unpackTar)
	}
	return nil
}

// diskName reports whether a file in an archive is named like a disk image.
func diskName(name string) bool {
	name = strings.ToLower(unwrapped(name))
	k := byName(name)
	return k != nil && k.isFormat() || strings.HasSuffix(name, ".raw") || strings.HasSuffix(name, ".img")
}

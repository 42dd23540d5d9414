package image

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// layer is an image or one of its backing files, as qemu-img describes it.
type layer struct {
	Filename string
	Format   string
	Size     uint64 `json:"virtual-size"`
	Specific struct {
		Data struct {
			DataFile  string `json:"data-file"`
			CID       uint32 // of a vmdk; it changes when the vmdk is written
			ParentCID uint32 `json:"parent-cid"`
		}
	} `json:"format-specific"`
}

// openParts adds the extents, backing files and data files of an image to its parts, and checks
// that each is complete. top is the image's own file.
func (im *Image) openParts(ctx context.Context, top *os.File) error {
	var out bytes.Buffer
	var chain []layer
	err := run(ctx, &out, im.passed, append([]string{"info", "--backing-chain", "--output=json"}, input(im.format, im.path)...)...)
	if err = cmp.Or(err, json.Unmarshal(out.Bytes(), &chain)); err != nil {
		return im.explain(err)
	}
	for i, l := range chain {
		if i == 0 {
			err = im.checkOwnParts(top, l)
		} else {
			err = im.checkPart("backing file", l.Filename, func(f *os.File, size int64) error { return im.checkBase(f, size, l, chain[i-1]) })
		}
		if err != nil {
			return err
		}
	}
	im.firstStamp, err = im.stamp()
	return err
}

// checkPart opens a part, and keeps it until Close.
func (im *Image) checkPart(role, name string, check func(f *os.File, size int64) error) error {
	f, err := os.Open(name)
	if err != nil { // qemu-img has opened it, so it is an address
		return im.doubt(fmt.Sprintf("the image's %s %s is not a file, so it cannot be checked for a missing end: make sure that it is complete", role, name))
	}
	im.files, im.parts = append(im.files, f), append(im.parts, f)
	size, err := f.Seek(0, io.SeekEnd)
	if err == nil {
		err = check(f, size)
	}
	if err != nil {
		return fmt.Errorf("its %s %s: %w", role, name, err)
	}
	return nil
}

// checkBase checks a backing file.
func (im *Image) checkBase(f *os.File, size int64, l, above layer) error {
	format := l.Format
	if format == driver("vhd") {
		format = "vhd"
	}
	doubt := markedCorrupt(f, format)
	switch {
	case format == Raw:
		// It may well be smaller than the disk above it, unless its own partitions say otherwise.
		if end := neededSize(headOf(f)); cmp.Or(end, above.Size) > l.Size {
			doubt = fmt.Sprintf("the backing file has only %d of %d bytes, so it is cut off, unless the disk was enlarged above it: copy it again", size, cmp.Or(end, above.Size))
		}
	case !slices.Contains(Formats, format):
		doubt = fmt.Sprintf("the backing file has the format %s, so it cannot be checked for a missing end: make sure that it is complete", format)
	case format == "vmdk" && above.Format == "vmdk" && above.Specific.Data.ParentCID != l.Specific.Data.CID:
		return errors.New("it is not the parent that the snapshot was taken of, or it was written since: copy the original parent")
	}
	err := checkComplete(f, size, format)
	if err == nil && format == "vmdk" {
		err = checkSize(f, size, format, l.Size)
	}
	if err == nil {
		err = im.doubt(doubt)
	}
	if err != nil {
		return err
	}
	return im.checkOwnParts(f, l)
}

// checkOwnParts checks the data file of a qcow2, or the extents of a vmdk.
func (im *Image) checkOwnParts(file *os.File, l layer) error {
	size, err := file.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	f := &bounded{r: file, size: uint64(size)}
	if name := l.Specific.Data.DataFile; name != "" {
		// qemu-img info does not open it. A name with a colon may be an address.
		if _, err := os.Stat(name); err != nil && !strings.Contains(name, ":") {
			return fmt.Errorf("a part of the image is missing: copy its data file to the place that the image names, "+
				"which QEMU takes as relative to the working directory (%v)", err)
		}
		f.qcow2()
		return cmp.Or(f.err, im.checkPart("data file", name, atLeast(f.dataFileBytes)))
	}
	if l.Format != "vmdk" || f.vmdkCapacity() > 0 {
		return f.err
	}
	descriptor := f.vmdkDescriptor()
	for _, e := range extentsOf(descriptor) {
		check := func(f *os.File, size int64) error { return checkComplete(f, size, "vmdk") }
		if e.flat {
			check = atLeast((e.offset + e.sectors) * sector)
		}
		if dir, _ := filepath.Split(l.Filename); !filepath.IsAbs(e.file) {
			e.file = dir + e.file // not cleaned: .. may follow a link
		}
		if err := im.checkPart("extent", e.file, check); err != nil {
			return err
		}
	}
	if f.err == nil && !bytes.Contains(descriptor, []byte("#DDB")) && !bytes.Contains(descriptor, []byte("ddb.")) {
		return im.doubt(fmt.Sprintf("the descriptor %s lacks the section that usually follows its extents, so it may be cut off: copy it again", l.Filename))
	}
	return f.err
}

func atLeast(want uint64) func(*os.File, int64) error {
	return func(_ *os.File, size int64) error {
		if uint64(size) < want {
			return fmt.Errorf("it has only %d of %d bytes, so %w", size, want, errCut)
		}
		return nil
	}
}

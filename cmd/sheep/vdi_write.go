package main

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"math"
	"os"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/vdi"
	"github.com/sheepdog-go/sheepdog/vdi/image"
	"github.com/sheepdog-go/sheepdog/vdi/staging"
)

// tableBytesMax is the longest input that counts as a partition table alone, not as a cut-off disk.
const tableBytesMax = 32 << 10

func (s *shell) vdiWriteCommand() *command {
	return &command{Command: cli.Command{Name: "write", Usage: "copy stdin to a VDI", ArgsUsage: "NAME [OFFSET [LENGTH]]", Action: s.vdiWrite,
		Flags: withKey(forceFlagTo("write input that is not a raw disk, seems cut off, or is in use"))},
		Topic: "Data in and out", Args: []argument{vdiArg, optional(offsetArg), optional(lengthArg)}, Examples: []string{"sheep vdi write vm1 <disk.raw"}}
}

// writeRange is the part of a VDI that `vdi write` may change.
type writeRange struct {
	offset, length uint64
	whole          bool // no length was given, so it ends where the VDI does
}

func (s *shell) vdiWrite(c *cli.Context) error {
	offset, length, whole, err := rangeArguments(c)
	if err != nil {
		return err
	}
	name := c.Args().First()
	return s.withDisk(c, "Failed to write VDI "+name, name, "", false, func(_ staging.Cluster, d *client.Disk, keys client.Keys) error {
		if s.dog && offset <= d.Size() { // the original stops at the end
			length = min(length, d.Size()-offset)
		}
		size, wanted := d.Size(), length
		if offset > size || length > size-offset {
			return fmt.Errorf("offset %d and length %d are past its end at %d", offset, length, size)
		}
		if whole {
			length, wanted = size-offset, math.MaxUint64
		}
		r, in := writeRange{offset, length, whole}, image.Interruptible(c.Context, s.input(), wanted)
		if s.dog {
			return s.originalWrite(c, vdi.NewStream(c.Context, d), in, r)
		}
		head, in, err := image.Peek(in)
		if err != nil {
			return fmt.Errorf("read the data: %w", err)
		}
		if err := s.checkInput(c, head, r, keys != nil); err != nil {
			return fmt.Errorf("%w. Nothing was written", accessOf(c).Direct(err))
		}
		return s.write(c, vdi.NewStream(c.Context, d), in, head, r)
	})
}

// checkInput refuses what is known to be wrong before the first write: the trash does not keep what
// that overwrites. head is the input's beginning.
func (s *shell) checkInput(c *cli.Context, head []byte, r writeRange, encrypted bool) error {
	size, known := remainingBytes(s.in)
	if what, readable := image.Container(head); what != "" && r.offset == 0 && !c.Bool("force") {
		return notRaw(what, readable, encrypted)
	}
	if known && r.whole && size > r.length {
		return fmt.Errorf("stdin has more than fits: it has %d bytes, and the VDI has room for %d: enlarge the VDI, or give a length", size, r.length)
	}
	if c.Bool("force") {
		return nil
	}
	doubt := ""
	if f, ok := s.in.(*os.File); ok {
		doubt = image.InUse(f)
	}
	measured := known && size > tableBytesMax
	switch {
	case doubt != "":
	case known && !r.whole && size < r.length:
		return fmt.Errorf("stdin has only %d of %d bytes: give a smaller length, or none", size, r.length)
	case r.isDisk() && image.Shortfall(head, r.length) != "" && !measured:
		doubt = fmt.Sprintf("stdin begins like a disk that is larger than the VDI's %d bytes: enlarge the VDI", r.length)
	case known:
		doubt = r.shortfall(head, size)
	}
	if doubt != "" {
		return fmt.Errorf("%s; or use -f to write it as it is", doubt)
	}
	return nil
}

// isDisk reports whether the input stands for all of the VDI.
func (r writeRange) isDisk() bool { return r.whole && r.offset == 0 }

// shortfall says why an input of this size is not a complete disk, or returns "".
func (r writeRange) shortfall(head []byte, size uint64) string {
	if !r.isDisk() || size <= tableBytesMax {
		return ""
	}
	return image.Shortfall(head, size)
}

func notRaw(what string, readable, encrypted bool) error {
	way := ""
	if readable {
		way = "to write the disk in it, give it to `sheep vdi import - NEW`, and pipe `sheep vdi read NEW` to this command; "
	}
	if readable && encrypted {
		way += "give both the key, and the import --encrypt, to keep the data encrypted; "
	}
	return fmt.Errorf("stdin is %s, not a raw disk: %s-f writes its bytes as they are", what, way)
}

// remainingBytes returns how much a file or a block device has from its position on.
func remainingBytes(in io.Reader) (n uint64, known bool) {
	if !stored(in) {
		return 0, false
	}
	f := in.(*os.File)
	here, err := f.Seek(0, io.SeekCurrent)
	if err != nil {
		return 0, false
	}
	end, err := f.Seek(0, io.SeekEnd)
	_, back := f.Seek(here, io.SeekStart)
	return uint64(max(end-here, 0)), errors.Join(err, back) == nil && end > 0 // files in /proc say 0
}

// write copies the input, and fails if its end shows that it was not what the range asks for.
func (s *shell) write(c *cli.Context, to *vdi.Stream, in io.Reader, head []byte, r writeRange) error {
	bars := bars{s: s}
	defer bars.end()
	written, err := image.Write(c.Context, to, in, r.offset, r.length, bars.report)
	if err = cmp.Or(err, to.Flush()); err != nil {
		return err
	}
	if !r.whole && written < r.length {
		return fmt.Errorf("stdin ended after %d of %d bytes", written, r.length)
	}
	if r.whole && written == r.length {
		if n, _ := io.ReadFull(in, make([]byte, 1)); n > 0 {
			return fmt.Errorf("stdin has more than fits: the VDI ends after %d bytes", r.offset+r.length)
		}
	}
	if doubt := r.shortfall(head, written); doubt != "" && !c.Bool("force") {
		return fmt.Errorf("%s. The VDI has the part that has arrived, which -f accepts", doubt)
	}
	return nil
}

// originalWrite is `dog vdi write`, which takes any input.
func (s *shell) originalWrite(c *cli.Context, to *vdi.Stream, in io.Reader, r writeRange) error {
	bars := bars{s: s}
	defer bars.end()
	written, err := image.Write(c.Context, to, in, r.offset, r.length, bars.report)
	if err == nil && !r.whole && written < r.length {
		end := r.offset + written
		// The original pads short input, but only within the object in which it ends.
		zeros := make([]byte, min(r.length-written, objectBytes-end%objectBytes))
		_, err = image.Write(c.Context, to, bytes.NewReader(zeros), end, uint64(len(zeros)), bars.report)
	}
	return cmp.Or(err, to.Flush())
}

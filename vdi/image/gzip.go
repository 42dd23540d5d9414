package image

import (
	"bufio"
	"bytes"
	"compress/flate"
	"compress/gzip"
	"errors"
	"hash/crc32"
	"io"
	"slices"
)

const (
	gzipMagic = "\x1f\x8b\x08"
	// gzipHeaderBytes is the length of a member's header without its optional fields.
	gzipHeaderBytes = 10
	// signatureBytesMax bounds what may follow the last member, apart from padding.
	signatureBytesMax = 32 << 10
	// paddingBytesMin is how many bytes of padding no signature begins with.
	paddingBytesMin = 16
)

var errTrailer = errors.New("it is followed by bytes that look like a damaged part of it: " +
	"download or copy it again; if the publisher's checksum is right, unpack it with gzip first")

// gzipReader reads all members of a gzip file. A signature and padding may follow the last one.
type gzipReader struct {
	in     *bufio.Reader // as an io.ByteReader, it is not read beyond a member's end
	member gzip.Reader
	err    error
}

func newGzipReader(in io.Reader) (*gzipReader, error) {
	z := &gzipReader{in: bufio.NewReader(in)}
	return z, z.begin()
}

func (z *gzipReader) begin() error {
	err := z.member.Reset(z.in)
	z.member.Multistream(false)
	return err
}

func (z *gzipReader) Read(b []byte) (n int, _ error) {
	for n == 0 && len(b) > 0 && z.err == nil {
		if n, z.err = z.member.Read(b); z.err == io.EOF {
			z.err = z.next()
		}
	}
	return n, z.err
}

// next begins the next member, or returns io.EOF if the file ends as it may.
func (z *gzipReader) next() error {
	switch head, err := z.in.Peek(len(gzipMagic)); {
	case string(head) == gzipMagic:
		return z.begin()
	case err != nil && (err != io.EOF || len(head) == 0):
		return err
	case bytes.HasPrefix([]byte(gzipMagic), head):
		return io.ErrUnexpectedEOF
	}
	trailer, err := io.ReadAll(io.LimitReader(z.in, signatureBytesMax))
	if err != nil {
		return err
	}
	if damagedMember(trailer) {
		return errTrailer
	}
	for buf := make([]byte, 64<<10); err == nil; {
		var n int
		if n, err = z.in.Read(buf); !isPadding(buf[:n]) {
			return errTrailer
		}
	}
	return err
}

// isPadding reports whether b has only zeros, or the bytes of erased flash memory.
func isPadding(b []byte) bool {
	return !slices.ContainsFunc(b, func(c byte) bool { return c != 0 && c != 0xff })
}

// damagedMember reports whether bytes that do not begin like a member have the marks of one.
func damagedMember(b []byte) bool {
	if isPadding(b) {
		return false
	}
	matching := 0
	for i := range min(len(b), len(gzipMagic)) {
		if b[i] == gzipMagic[i] {
			matching++
		}
	}
	wiped := isPadding(b[:min(len(b), paddingBytesMin)])
	if matching == len(gzipMagic)-1 || wiped || bytes.Contains(b, []byte(gzipMagic)) {
		return true
	}
	if len(b) < gzipHeaderBytes+2 {
		return false
	}
	// The data follows the header, or a file name, or an extra field that begins with its length.
	b = b[gzipHeaderBytes:]
	name, extra := bytes.IndexByte(b, 0)+1, min(2+int(le.Uint16(b)), len(b))
	return inflates(b) || inflates(b[name:]) || inflates(b[extra:])
}

// inflates reports whether b begins with compressed data that is followed by its CRC-32.
func inflates(b []byte) bool {
	in, sum, stored := bytes.NewReader(b), crc32.NewIEEE(), make([]byte, 4)
	n, err := io.Copy(sum, flate.NewReader(in))
	if err == nil {
		_, err = io.ReadFull(in, stored)
	}
	return err == nil && n > 0 && le.Uint32(stored) == sum.Sum32()
}

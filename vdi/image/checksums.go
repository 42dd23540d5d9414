package image

import (
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/hex"
	"hash"
	"io"
	"path"
	"regexp"
	"slices"
	"strings"
)

// checksum is a line of an OVA's .mf file.
type checksum struct{ algorithm, file, digest string }

var (
	checksumLine = regexp.MustCompile(`(?m)^(SHA1|SHA256|SHA512) ?\((.+)\) ?= ?([0-9a-fA-F]+)\s*$`)
	algorithms   = map[string]func() hash.Hash{"SHA1": sha1.New, "SHA256": sha256.New, "SHA512": sha512.New}
)

// parseChecksums reads the .mf file of a directory. It skips the lines that it does not understand.
func parseChecksums(text []byte, dir string) (list []checksum) {
	for _, line := range checksumLine.FindAllStringSubmatch(string(text), -1) {
		list = append(list, checksum{line[1], path.Join(dir, line[2]), strings.ToLower(line[3])})
	}
	return list
}

// digests computes the checksums of one file, by the name of their algorithm.
type digests map[string]hash.Hash

// newDigests has the algorithms that the known checksums use. Without any it has all, because the
// .mf file may follow the disk.
func newDigests(known []checksum) digests {
	d := digests{}
	for name, create := range algorithms {
		if len(known) == 0 || slices.ContainsFunc(known, func(c checksum) bool { return c.algorithm == name }) {
			d[name] = create()
		}
	}
	return d
}

// of returns a reader that adds what it reads.
func (d digests) of(in io.Reader) io.Reader {
	for _, h := range d {
		in = io.TeeReader(in, h)
	}
	return in
}

// contradict reports whether one of the file's checksums is wrong.
func (d digests) contradict(list []checksum, file string) bool {
	return slices.ContainsFunc(list, func(c checksum) bool {
		h := d[c.algorithm]
		return c.file == file && h != nil && hex.EncodeToString(h.Sum(nil)) != c.digest
	})
}

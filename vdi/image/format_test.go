package image

import (
	"bytes"
	"encoding/binary"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// TestDetect: what qemu-img makes is known, and names no other files unless it was told to.
func TestDetect(t *testing.T) {
	if _, err := exec.LookPath("qemu-img"); err != nil {
		t.Skip("qemu-img makes the images")
	}
	t.Chdir(t.TempDir())
	create := func(args ...string) {
		t.Helper()
		if out, err := exec.Command("qemu-img", append([]string{"create", "-q"}, args...)...).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	create("-f", "raw", "base", "1M")
	for _, c := range []struct {
		file, format string
		names        bool
		args         []string
	}{
		{"base", Raw, false, nil},
		{"a.qcow2", "qcow2", false, []string{"1M"}},
		{"old.qcow2", "qcow2", false, []string{"-o", "compat=0.10", "1M"}},
		{"backed.qcow2", "qcow2", true, []string{"-b", "base", "-F", "raw"}},
		{"outside.qcow2", "qcow2", true, []string{"-o", "data_file=data,data_file_raw=on", "1M"}},
		{"a.vmdk", "vmdk", false, []string{"1M"}},
		{"stream.vmdk", "vmdk", false, []string{"-o", "subformat=streamOptimized", "1M"}},
		{"flat.vmdk", "vmdk", true, []string{"-o", "subformat=monolithicFlat", "1M"}},
		{"backed.vmdk", "vmdk", true, []string{"-b", "a.vmdk", "-F", "vmdk"}},
		{"a.vhdx", "vhdx", false, []string{"1M"}},
		{"a.vhd", "vhd", false, []string{"-o", "force_size=on", "1M"}},
		{"a.vdi", "vdi", false, []string{"1M"}},
	} {
		if c.args != nil {
			create(append([]string{"-f", driver(c.format), c.file}, c.args...)...)
		}
		b, err := os.ReadFile(c.file)
		if err != nil {
			t.Fatal(err)
		}
		if format, err := detect(b[:min(len(b), headBytes)], ""); format != c.format || err != nil {
			t.Errorf("%s is %s, not %s: %v", c.file, c.format, format, err)
		}
		if names, err := namesFiles(bytes.NewReader(b), c.format); names != c.names || err != nil {
			t.Errorf("%s names other files: %v, %v", c.file, names, err)
		}
		size, err := Size(t.Context(), c.format, filepath.Join(".", c.file))
		if size != 1<<20 || err != nil {
			t.Errorf("%s has %d bytes, %v", c.file, size, err)
		}
	}
}

// TestDetectParts: a vmdk whose header says nothing of its size has its parts listed.
func TestDetectParts(t *testing.T) {
	head := append([]byte("KDMV"), make([]byte, 600)...)
	if names, err := namesFiles(bytes.NewReader(head), "vmdk"); !names || err != nil {
		t.Error(names, err)
	}
	binary.LittleEndian.PutUint64(head[12:], 2048)
	if names, err := namesFiles(bytes.NewReader(head), "vmdk"); names || err != nil {
		t.Error(names, err)
	}
}

func TestDetectNoImage(t *testing.T) {
	for _, c := range [][2]string{
		{"PK\x03\x04"}, {"QED\x00"}, {"WithouFreSpacExt"}, {"\x04\x22\x4d\x18"}, {"\x5d\x00\x00\x10\x00"}, {"7z\xbc\xaf\x27\x1c"},
		{"<!DOCTYPE html>"}, {"\xef\xbb\xbf\r\n<HTML>"}, {`{"message": "gone"}`}, {"404: Not Found"},
		{"anything", "a.qcow2"}, {"anything", "A.VMDK"}, {"anything", "a.img.gz"}, {"anything", "a.ova"}, {"anything", "a.dmg"},
	} {
		if format, err := detect([]byte(c[0]), c[1]); err == nil || !strings.Contains(err.Error(), "--format raw") {
			t.Errorf("%q is %s, %v", c, format, err)
		}
	}
	for _, c := range [][2]string{{}, {"QFI"}, {"\x00\x00", "a.iso"}, {"<html>\x00"}, {"LUKS\xba\xbe"}, {"anything", "a-flat.vmdk"}, {"anything", "a.gz/b"}} {
		if format, err := detect([]byte(c[0]), c[1]); format != Raw || err != nil {
			t.Errorf("%q is %s, %v", c, format, err)
		}
	}
}

func TestOutputOf(t *testing.T) {
	for file, want := range map[string]string{
		"a.qcow2": "qcow2", "a/b.VMDK": "vmdk", "vm.vdi": "vdi", "vm.vhd": "vhd", "qcow2": Raw, "a.qcow2/vm": Raw, "disk.img": Raw, "": Raw,
		"a.gz": "raw gzip", "a.qcow2.xz": "qcow2 xz", "a.raw.zst": "raw zstd", "a.ova": "", "a.img.bz2": "", "a.tar.gz": "", "a.gz.gz": "",
	} {
		if format, compression, err := OutputOf(file, ""); strings.TrimSpace(format+" "+compression) != want || (err != nil) != (want == "") {
			t.Errorf("%s: %s %s, %v", file, format, compression, err)
		}
	}
}

func TestFollow(t *testing.T) {
	var got []float64
	follow(strings.NewReader("    (0.00/100%)\r    (12.50/100%)\rsomething else\r    (100.00/100%)\r\n"), func(p float64) { got = append(got, p) })
	if !slices.Equal(got, []float64{0, 12.5, 100}) {
		t.Error(got)
	}
}

func TestWithoutQEMU(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	if _, err := Size(t.Context(), "qcow2", "image"); !errors.Is(err, errNoQEMU) {
		t.Error(err)
	}
	if err := Convert(t.Context(), func(float64) {}, "from", "to"); !errors.Is(err, errNoQEMU) {
		t.Error(err)
	}
}

// The stand-in ends as qemu-img 7.2 does when the drive refuses a qcow2's tables.
func TestFailureAtCloseCounts(t *testing.T) {
	dir := t.TempDir()
	script := "#!/bin/sh\necho 'qemu-img: Failed to flush the L2 table cache: No space left on device' >&2\n"
	if err := os.WriteFile(filepath.Join(dir, "qemu-img"), []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir)
	if err := Convert(t.Context(), func(float64) {}); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("the conversion returns %v", err)
	}
}

// QEMU 9.1 and later decode the query of an address twice.
func TestSocketAddressHasNoEscapes(t *testing.T) {
	for _, name := range []string{"plain", "R&D", "100%", "a b"} {
		parent := filepath.Join(t.TempDir(), name)
		if err := os.Mkdir(parent, 0o700); err != nil {
			t.Fatal(err)
		}
		t.Setenv("TMPDIR", parent)
		dir, err := socketDir()
		if err != nil {
			t.Fatal(err)
		}
		os.Remove(dir)
		if uri := socketURI(dir, ""); strings.Contains(uri, "%") {
			t.Errorf("with TMPDIR=%s the address is %s", parent, uri)
		}
	}
}

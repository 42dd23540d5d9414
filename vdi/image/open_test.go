package image

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/tests/tier"
)

// workshop changes to a directory with the raw image "disk", and returns its bytes.
func workshop(t *testing.T, programs ...string) []byte {
	for _, p := range programs {
		if _, err := exec.LookPath(p); err != nil {
			t.Skip(p, "makes the images")
		}
	}
	t.Chdir(t.TempDir())
	disk := make([]byte, 2<<20)
	rand.NewChaCha8([32]byte{}).Read(disk[:200<<10])
	copy(disk[len(disk)-100<<10:], bytes.Repeat([]byte("the end "), 100<<7))
	if err := os.WriteFile("disk", disk, 0o600); err != nil {
		t.Fatal(err)
	}
	return disk
}

func shell(t *testing.T, script string) {
	t.Helper()
	if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
}

// diskOf reads the disk of an image, as an import does.
func diskOf(t *testing.T, file string) ([]byte, error) {
	im, err := Open(t.Context(), file, Options{})
	if err != nil {
		return nil, err
	}
	defer im.Close()
	switch {
	case im.File != nil:
		return io.ReadAll(im.File)
	case im.Stream != nil:
		var b []byte
		err := eachChunk(t.Context(), im.Stream, func(chunk []byte, _ int64) error { b = append(b, chunk...); return nil })
		return b, err
	}
	if err := os.WriteFile("out", make([]byte, im.Size), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := im.copyTo(t.Context(), "out", func(float64) {}); err != nil {
		return nil, err
	}
	return os.ReadFile("out")
}

// TestWholeOrRefused: each kind of file gives the disk's bytes. Cut off anywhere, it gives the same
// bytes or an error.
func TestWholeOrRefused(t *testing.T) {
	tier.Slow(t)
	disk := workshop(t, "qemu-img", "gzip", "xz", "zstd", "bzip2", "tar")
	const convert = "qemu-img convert -f raw disk $f "
	for _, c := range [][2]string{
		{"a.qcow2", convert + "-O qcow2"},
		{"old.qcow2", convert + "-O qcow2 -o compat=0.10,cluster_size=4k"},
		{"compressed.qcow2", convert + "-O qcow2 -c"},
		{"extended.qcow2", convert + "-O qcow2 -o extended_l2=on,cluster_size=128k"},
		{"reserved.qcow2", convert + "-O qcow2 -o preallocation=metadata"},
		{"a.vmdk", convert + "-O vmdk"},
		{"stream.vmdk", convert + "-O vmdk -o subformat=streamOptimized"},
		{"a.vdi", convert + "-O vdi"},
		{"a.vhdx", convert + "-O vhdx -o block_size=1M"},
		{"a.vhd", convert + "-O vpc -o force_size=on"},
		{"fixed.vhd", convert + "-O vpc -o force_size=on,subformat=fixed"},
		{"a.gz", "gzip <disk >$f"},
		{"a.img.xz", "xz -0 <disk >$f"},
		{"a.bz2", "bzip2 -1 <disk >$f"},
		{"unnamed", "zstd <disk >$f"},
		{"a.qcow2.xz", "xz -0 <a.qcow2 >$f"},
		{"fixed.vhd.gz", "gzip <fixed.vhd >$f"},
		{"a.ova", "echo '<?xml?>' >a.ovf; gzip -k stream.vmdk; tar cf $f a.ovf stream.vmdk.gz"},
		{"a.tar.gz", "cp --sparse=always disk disk.raw; tar cSzf $f disk.raw"},
	} {
		shell(t, "f="+c[0]+"; "+c[1])
		if got, err := diskOf(t, c[0]); err != nil || !bytes.Equal(got, disk) {
			t.Errorf("%s gives %d bytes, %v", c[0], len(got), err)
		}
		whole, _ := os.ReadFile(c[0])
		for _, n := range []int{len(whole) / 5, len(whole) * 6 / 10, len(whole) - 600} {
			os.WriteFile("cut-"+c[0], whole[:n], 0o600)
			if got, err := diskOf(t, "cut-"+c[0]); err == nil && !bytes.Equal(got, disk) {
				t.Errorf("%d of the %d bytes of %s give another disk, and no error", n, len(whole), c[0])
			}
		}
	}
}

func TestOpenRefuses(t *testing.T) {
	workshop(t, "qemu-img", "gzip", "tar")
	for _, c := range [][3]string{
		{"two.ova", "cp disk a.img; cp disk b.img; tar cf $f a.img b.img", "several disks"},
		{"none.ova", "tar cf $f disk", "no file in it"},
		{"page.gz", "echo '<html>' | gzip >$f", "web page"},
		{"raw.vhd", "cp disk $f", "no vhd footer"},
		{"deep", "gzip <disk | gzip | gzip | gzip >$f", "more than 3 times"},
		{"backed.gz", "qemu-img create -f qcow2 -b $PWD/disk -F raw backed; gzip backed", "--other-files"},
	} {
		shell(t, "f="+c[0]+"; "+c[1])
		if _, err := diskOf(t, c[0]); err == nil || !strings.Contains(err.Error(), c[2]) {
			t.Errorf("%s: %v", c[0], err)
		}
	}
	im, err := Open(t.Context(), "deep", Options{Format: Raw})
	if err != nil || im.File == nil {
		t.Fatalf("a file that is said to be raw is unpacked: %v", err)
	}
	im.Close()
}

func TestCompress(t *testing.T) {
	disk := workshop(t, "xz")
	for compression := range encoders {
		var b bytes.Buffer
		if err := compressFile(t.Context(), &b, compression, "disk", func(uint64, uint64) {}); err != nil {
			t.Fatal(err)
		}
		if k, _ := detect(b.Bytes()[:headBytes], ""); k != compression {
			t.Errorf("%s looks like %s", compression, k)
		}
		os.WriteFile("packed", b.Bytes(), 0o600)
		if got, err := diskOf(t, "packed"); err != nil || !bytes.Equal(got, disk) {
			t.Errorf("%s: %v", compression, err)
		}
	}
}

// FuzzCheckComplete: no header makes it panic or read behind the end.
func FuzzCheckComplete(f *testing.F) {
	qcow2, vmdk := make([]byte, 2048), make([]byte, 2048)
	copy(qcow2, "QFI\xfb\x00\x00\x00\x03")
	qcow2[23], qcow2[28], qcow2[39], qcow2[46], qcow2[518] = 9, 1, 1, 2, 4
	copy(vmdk, "KDMV")
	vmdk[13], vmdk[20], vmdk[45], vmdk[56], vmdk[512] = 1, 8, 1, 1, 2
	vmfs, seSparse, mbr := make([]byte, 2048), make([]byte, 2048), make([]byte, 2048)
	copy(vmfs, vmdkVMFS)
	vmfs[13], vmfs[16], vmfs[20], vmfs[24], vmfs[512] = 1, 1, 1, 1, 2
	copy(seSparse, vmdkSESparse)
	seSparse[128], seSparse[136], seSparse[144], seSparse[519] = 1, 1, 2, 0x10
	copy(mbr[510:], "\x55\xaaEFI PART")
	mbr[450] = 0xee
	for _, seed := range [][]byte{nil, qcow2, vmdk, vmfs, seSparse, mbr, []byte("vhdxfile"), []byte("nbd:unix:/a:exportname=b"),
		[]byte(vhdCookie), []byte("RW 8 FLAT a\n"), []byte("SHA1(a.vmdk)= 00\n"), []byte(manifest("a.vmdk"))} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		detect(b, "")
		manifestDisks(b)
		damagedMember(b)
		neededSize(b)
		parseChecksums(b, "")
		markedCorrupt(bytes.NewReader(b), "qcow2")
		if uri := URIOf(string(b)); uri != "" && !Remote(uri) {
			t.Errorf("%q is no NBD address", uri)
		}
		fixedVHD(bytes.NewReader(b), int64(len(b)))
		for _, format := range Formats {
			if err := checkComplete(bytes.NewReader(b), int64(len(b)), format); errors.Is(err, io.EOF) {
				t.Errorf("%s: %v", format, err)
			}
			if err := obstacle(bytes.NewReader(b), int64(len(b)), format); errors.Is(err, io.EOF) {
				t.Errorf("the obstacle of %s: %v", format, err)
			}
			if _, err := statedSize(bytes.NewReader(b), int64(len(b)), format); errors.Is(err, io.EOF) {
				t.Errorf("the size of %s: %v", format, err)
			}
		}
	})
}

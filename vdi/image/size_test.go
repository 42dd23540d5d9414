package image

import (
	"bytes"
	"os"
	"strings"
	"testing"
)

// TestVHDKeepsItsEnd: the size in bytes counts, whichever program made the vhd and however it
// arrives. The geometry beside it is rounded down.
func TestVHDKeepsItsEnd(t *testing.T) {
	disk := workshop(t, "qemu-img", "gzip")
	for subformat, maker := range map[string]string{"dynamic": "vbox", "fixed": "wa\x00\x00"} {
		shell(t, "qemu-img convert -f raw -O vpc -o force_size=on,subformat="+subformat+" disk a,b.vhd")
		b, _ := os.ReadFile("a,b.vhd")
		for _, footer := range [][]byte{b[:sector], b[len(b)-sector:]} {
			if !bytes.HasPrefix(footer, []byte(vhdCookie)) {
				continue
			}
			copy(footer[28:], maker)
			be.PutUint16(footer[56:], uint16(len(disk)/sector/4/17))
			footer[58], footer[59] = 4, 17
			clear(footer[64:68])
			sum := uint32(0)
			for _, c := range footer {
				sum += uint32(c)
			}
			be.PutUint32(footer[64:], ^sum)
		}
		os.WriteFile("a,b.vhd", b, 0o600)
		shell(t, "cp a,b.vhd unnamed; gzip <a,b.vhd >unnamed.gz")
		for _, file := range []string{"a,b.vhd", "unnamed", "unnamed.gz"} {
			if got, err := diskOf(t, file); err != nil || !bytes.Equal(got, disk) {
				t.Errorf("%s, %s: %d of %d bytes, %v", subformat, file, len(got), len(disk), err)
			}
		}
	}
}

// TestSizeDiffersFromHeader: qemu-img opens each of these, and would read too little.
func TestSizeDiffersFromHeader(t *testing.T) {
	workshop(t, "qemu-img")
	shell(t, `qemu-img convert -f raw -O qcow2 disk odd.qcow2
		printf '\001' | dd of=odd.qcow2 bs=1 seek=31 conv=notrunc
		qemu-img convert -f raw -O vmdk -o subformat=monolithicFlat disk whole.vmdk
		sed '/^RW /a RW 2048 ZERO' whole.vmdk >zero.vmdk
		sed '/^RW /a RDONLY 4096 FLAT "disk" 0' whole.vmdk >readonly.vmdk
		qemu-img create -f vpc -o force_size=on grown.vhd 2M
		qemu-img create -f vpc -o force_size=on larger.vhd 4M
		tail -c 512 larger.vhd >>grown.vhd`)
	for _, file := range []string{"odd.qcow2", "zero.vmdk", "readonly.vmdk", "grown.vhd"} {
		_, err := Open(t.Context(), file, Options{OtherFiles: true})
		if err == nil || !strings.Contains(err.Error(), "its header states") {
			t.Errorf("%s: %v", file, err)
		}
	}
	im, err := Open(t.Context(), "whole.vmdk", Options{OtherFiles: true})
	if err != nil {
		t.Fatal(err)
	}
	im.Close()
}

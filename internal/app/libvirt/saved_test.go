package libvirt

import (
	"strings"
	"syscall"
	"testing"
)

// A limit on the size of files stands for a full file system.
func TestG10SaveWithoutARecordIsNotResumed(t *testing.T) {
	const sizeMax = 4 << 20
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_FSIZE, &limit); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Setrlimit(syscall.RLIMIT_FSIZE, &syscall.Rlimit{Cur: sizeMax, Max: limit.Max}); err != nil {
		t.Fatal(err)
	}
	defer syscall.Setrlimit(syscall.RLIMIT_FSIZE, &limit)
	s := &step{Hook: Hook{Root: t.TempDir()}, guest: "vm"}
	if s.storeSaved(saved{Version: savedVersion, Stamps: map[string]string{"vm": strings.Repeat("x", sizeMax)}}) == nil {
		t.Fatal("the record was written")
	}
	if err := s.restore(); err == nil || !strings.Contains(err.Error(), "--force-boot") {
		t.Errorf("the restore ends with %v", err)
	}
}

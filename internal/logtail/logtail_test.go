package logtail

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestTailKeepsTheNewestLines(t *testing.T) {
	t.Setenv("JOURNAL_STREAM", "")
	var tail Tail
	log := tail.Tee(slog.New(slog.DiscardHandler))
	for i := range 3000 {
		log.Info(strings.Repeat("x", 1000), "line", i)
	}
	text := tail.Read(t.Context())
	if len(text) > bytesMax+100 || !bytes.HasSuffix(text, []byte("line=2999\n")) || !bytes.HasPrefix(text, []byte("=== this process\ntime=")) {
		t.Errorf("%d bytes: %.60s", len(text), text)
	}
}

func TestJournalIsIncludedWithoutSecrets(t *testing.T) {
	const secret = "5ec7e75ec7e75ec7e75ec7e7"
	journal := "panic: it broke\ncrypt.open({0x" + secret[:16] + ", 0x1?}, _, ...)\n" +
		"refused sheepuser1.aa." + secret + ".ann and sheep1.aa.bb." + secret + "\n" +
		"-----BEGIN EC PRIVATE KEY-----\n" + secret + "\n-----END EC PRIVATE KEY-----\nthe end"
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "journalctl"), []byte("#!/bin/sh\necho '"+journal+"'\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir)
	t.Setenv("JOURNAL_STREAM", "1:1")
	want := "panic: it broke\ncrypt.open(...)\nrefused [token] and [token]\n[key]\nthe end\n"
	if text := string(new(Tail).Read(t.Context())); !strings.Contains(text, want) {
		t.Error(text)
	}
}

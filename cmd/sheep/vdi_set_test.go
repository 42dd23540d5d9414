package main

import (
	"bytes"
	"errors"
	"log/slog"
	"net"
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/admin/admintest"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// TestVDISet: `vdi set` takes the keys of the table and no others, and shows what is set.
func TestVDISet(t *testing.T) {
	all := state.DiskSettings
	state.DiskSettings = append(all[:len(all):len(all)], state.DiskSetting{Key: "tone", Help: "high or low", Parse: func(value string) (string, error) {
		if value = strings.ToLower(value); value != "high" && value != "very low" {
			return "", errors.New("tone: give high or very low")
		}
		return value, nil
	}})
	defer func() { state.DiskSettings = all }()

	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	c := admintest.New(l.Addr().String())
	node := admin.New(c.Node(0), admin.Config{Logger: slog.New(slog.DiscardHandler)})
	defer node.Shutdown(t.Context())
	go node.Serve(l)

	for _, x := range []struct {
		line      []string
		code      int
		out, errs string
	}{
		{[]string{"cluster", "format", "--copies", "1", "--pgs", "4"}, exitOK, "", ""},
		{[]string{"vdi", "create", "vm", "1M"}, exitOK, "", ""},
		{[]string{"vdi", "set", "vm"}, exitOK, "", ""},
		{[]string{"vdi", "set", "vm", "--json"}, exitOK, "{}\n", ""},
		{[]string{"vdi", "set", "vm", "tone=Very Low"}, exitOK, "", ""},
		{[]string{"vdi", "set", "vm"}, exitOK, "tone=very low\n", ""},
		{[]string{"vdi", "set", "vm", "--raw"}, exitOK, "tone very\\040low\n", ""},
		{[]string{"vdi", "set", "vm", "--json"}, exitOK, "{\n  \"tone\": \"very low\"\n}\n", ""},
		{[]string{"vdi", "set", "vm", "tone=loud"}, exitUsage, "", "Failed to change the settings of VDI vm: tone: give high or very low\n"},
		{[]string{"vdi", "set", "vm", "tone"}, exitUsage, "", "sheep vdi set: 'tone' is not KEY=VALUE, or repeats a key\n"},
		{[]string{"vdi", "set", "vm", "tone=high", "tone=high"}, exitUsage, "", "sheep vdi set: 'tone=high' is not KEY=VALUE, or repeats a key\n"},
		{[]string{"vdi", "set"}, exitUsage, "", "sheep vdi set: NAME is missing; Usage: sheep vdi set NAME [KEY=VALUE]...\n"},
		{[]string{"vdi", "set", "none", "tone=high"}, exitMissing, "", "Failed to open VDI none: No VDI found\n"},
		{[]string{"vdi", "set", "vm", "tone", "high"}, exitOK, "", ""},
		{[]string{"vdi", "set", "vm", "tone", ""}, exitUsage, "", "sheep vdi set: 'tone' is not KEY=VALUE, or repeats a key\n"},
		{[]string{"vdi", "set", "vm"}, exitOK, "tone=high\n", ""},
		{[]string{"vdi", "set", "vm", "tone="}, exitOK, "", ""},
		{[]string{"vdi", "set", "vm"}, exitOK, "", ""},
	} {
		var out, errs bytes.Buffer
		line := append([]string{"sheep"}, x.line...)
		code := run(t.Context(), append(line, "-a", l.Addr().String()), strings.NewReader(""), &out, &errs)
		if code != x.code || out.String() != x.out || errs.String() != x.errs {
			t.Errorf("%q: code %d, printed %q and %q", x.line, code, out.String(), errs.String())
		}
	}
	var out, errs bytes.Buffer
	run(t.Context(), []string{"sheep", "vdi", "set", "vm", "brightness=7", "-a", l.Addr().String()}, nil, &out, &errs)
	if !strings.Contains(errs.String(), `no setting "brightness": there are `) {
		t.Errorf("an unknown key: %q", errs.String())
	}
}

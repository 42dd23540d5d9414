package main

import (
	"slices"
	"strings"
	"testing"
)

func TestParseOffline(t *testing.T) {
	o, err := parseLine(t, "--offline /a,/b --stale --layer 7c2b25,1 -k s vm:monday")
	if err != nil {
		t.Fatal(err)
	}
	read := o.offline.read
	if len(o.offline.dirs) != 2 || !read.Stale || read.Holes != nil || !slices.Equal(read.Layers, []uint32{0x7c2b25, 1}) || len(o.nodes) > 0 {
		t.Errorf("%+v", o)
	}
	for line, want := range map[string]string{
		"--holes vm":                       "--holes requires --offline",
		"--offline /a, vm":                 "is empty",
		"--offline /a --layer xyz vm":      "invalid layer",
		"--offline /a --token-file tok vm": "no cluster is contacted",
	} {
		if _, err := parseLine(t, line); exitCode(err) != exitUsage || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", line, err, want)
		}
	}
}

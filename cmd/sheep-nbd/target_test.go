package main

import (
	"strings"
	"testing"
)

func FuzzNamesOfQEMU(f *testing.F) {
	known := map[string]string{
		"vm:monday":                    "vm:monday 10.0.0.9:7000",
		"sheepdog":                     "sheepdog 10.0.0.9:7000",
		"sheepdog:vm":                  "vm 10.0.0.9:7000",
		"sheepdog:vm:monday":           "vm:monday 10.0.0.9:7000",
		"sheepdog:node1:7001:vm":       "vm node1:7001",
		"sheepdog:node1:7001:vm:2":     "vm:2 node1:7001",
		"sheepdog:[::1]:7001:vm":       "vm [::1]:7001",
		"sheepdog:///vm#monday":        "vm:monday 10.0.0.9:7000",
		"sheepdog+tcp://node1/vm":      "vm node1:7000",
		"sheepdog:node1:vm:monday":     "invalid port",
		"sheepdog:node1:7000:":         "not of the form",
		"sheepdog:":                    "not of the form",
		"sheepdog://node1":             "not of the form",
		"sheepdog+unix:///vm?socket=s": "names a socket",
	}
	for text := range known {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		want, ok := known[text]
		if !ok {
			var o options
			if _, err := parseTarget(&o, text, false); err == nil && o.target == "" {
				t.Errorf("%q names no VDI", text)
			}
			return
		}
		o, err := parseLine(t, "-a 10.0.0.9 "+text)
		if err != nil && !strings.Contains(err.Error(), want) || err == nil && o.target+" "+strings.Join(o.nodes, ",") != want {
			t.Errorf("%s: %+v, %v", text, o, err)
		}
	})
}

func TestSnapshotsOfAVDICalledSheepdog(t *testing.T) {
	for text, want := range map[string]string{"sheepdog:monday": "sheepdog:monday", "sheepdog:vm": "vm", "monday": "monday"} {
		o, err := parseLine(t, "-a 10.0.0.9 "+text)
		if err != nil {
			t.Fatal(err)
		}
		if o.resolveTarget(func(name, snap string) bool { return name == "sheepdog" && snap == "monday" }); o.target != want {
			t.Errorf("%s means %s", text, o.target)
		}
	}
}

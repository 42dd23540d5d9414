package main

import (
	"encoding/xml"
	"strings"
	"testing"
)

func TestDiskXMLKeepsNamesAsText(t *testing.T) {
	const name = `a'<b>&"%s`
	for _, vhost := range []bool{false, true} {
		text, err := diskXML(name, "vdb", vhost)
		var disk struct {
			Source struct {
				Path string `xml:"path,attr"`
				Host struct {
					Socket string `xml:"socket,attr"`
				} `xml:"host"`
			} `xml:"source"`
		}
		if err == nil {
			err = xml.Unmarshal([]byte(text), &disk)
		}
		if err != nil || disk.Source.Path+disk.Source.Host.Socket != "/run/sheep-nbd/"+name+".sock" || strings.Contains(text, "%!") {
			t.Errorf("%v:\n%s", err, text)
		}
	}
	for name, target := range map[string]string{strings.Repeat("x", 88): "vda", "vm": "sda'"} {
		if _, err := diskXML(name, target, false); exitCode(err) != exitUsage {
			t.Errorf("%s at %s: %v", name, target, err)
		}
	}
}

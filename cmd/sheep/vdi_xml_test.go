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

func TestDiskXMLFitsLibvirt(t *testing.T) {
	for version, reconnects := range map[string]bool{"8.0.0": false, "9.0.0": false, "9.2.0": true, "9.10.0": true, "11.3.0": true, "": true} {
		for _, shared := range []bool{false, true} {
			text := fitNBDDisk(nbdDiskXML, shared, version)
			if strings.Contains(text, "<reconnect") != reconnects || strings.Contains(text, "<shareable/>") != shared {
				t.Errorf("libvirt %q, shared %v:\n%s", version, shared, text)
			}
		}
	}
}

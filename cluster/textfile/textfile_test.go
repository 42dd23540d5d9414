package textfile

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

var savedAs = []string{
	"ab+c=", " ab+c= \t\n\n", "\xef\xbb\xbfab+c=\r\n", "ab+c=\r", "ab+c=\u00a0",
	"\xff\xfea\x00b\x00+\x00c\x00=\x00\r\x00\n\x00", "\xfe\xff\x00a\x00b\x00+\x00c\x00=",
	"a\x00b\x00+\x00c\x00=\x00", "\x00a\x00b\x00+\x00c\x00=",
	"KEY=ab+c=\n", "export KEY='ab+c='\n", `"ab+c="`,
}

func TestValue(t *testing.T) {
	for _, file := range savedAs {
		if got := Value(Decode([]byte(file))); got != "ab+c=" {
			t.Errorf("%q gives %q", file, got)
		}
	}
	for _, padded := range []string{"abc=", "ab=="} {
		if got := Value(padded); got != padded {
			t.Errorf("%q gives %q", padded, got)
		}
	}
}

func FuzzWithoutComments(f *testing.F) {
	known := map[string]string{
		"a # b": "a", "a\t#b, c": "a", "a #": "a", "#1\n  # b\nc #\nd": "\n\nc\nd",
		"a#b": "a#b", "rack #1": "rack #1", "rack #1 # left": "rack #1",
	}
	for text := range known {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		got := WithoutComments(text)
		if want, ok := known[text]; ok && got != want || strings.Count(got, "\n") != strings.Count(text, "\n") {
			t.Errorf("%q gives %q", text, got)
		}
	})
}

func FuzzCheckScript(f *testing.F) {
	known := map[string]string{
		"#!/bin/sh\ntrue\n":           "<nil>",
		"#! /bin/sh -e":               "<nil>",
		"\x7fELF\x02\r\n\x00":         "<nil>",
		"#!/bin/sh\r\ntrue\r\n":       "(CRLF)",
		"#!/usr/bin/env sh\r\ntrue\n": "(CRLF)",
		"\ufeff#!/bin/sh\n":           "byte-order mark",
		"\xff\xfe#\x00!\x00":          "UTF-16",
		"true\n":                      "#!/bin/sh",
		"\n#!/bin/sh\n":               "first line",
		"#!\n":                        "first line",
		"#!/no/shell\n":               "/no/shell, which does not exist",
	}
	for text := range known {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		path := filepath.Join(t.TempDir(), "hook")
		if err := os.WriteFile(path, []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(CheckScript(path)); !strings.Contains(got, known[text]) {
			t.Errorf("%q: %s", text, got)
		}
	})
}

func FuzzDecode(f *testing.F) {
	for _, file := range savedAs {
		f.Add([]byte(file))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if text := Decode(b); strings.Contains(text, "\r") || !strings.Contains(text, Value(text)) {
			t.Errorf("%q gives %q", b, text)
		}
	})
}

package main

import (
	"cmp"
	"slices"
	"strings"
)

// habits are commands of rbd, ceph, zfs, lvm and qemu-img, with ours for the same task. Each key
// lists the alternatives for its last word.
var habits = map[string]string{
	"health":                      "sheep status",
	"df|usage|free":               "sheep cluster space",
	"nodes|osd|hosts":             "sheep node list",
	"log|logs":                    "sheep cluster events",
	"scrub":                       "sheep cluster check",
	"iostat|perf|stats":           "sheep vdi top",
	"ls|du":                       "sheep vdi list",
	"get":                         "sheep vdi info NAME",
	"rm|del|destroy":              "sheep vdi delete NAME",
	"mv|move":                     "sheep vdi rename NAME NEW",
	"extend|grow|expand":          "sheep vdi resize NAME +SIZE",
	"shrink|reduce":               "sheep vdi resize NAME SIZE",
	"cp|copy|flatten":             "sheep vdi clone --copy NAME:TAG NEW",
	"convert":                     "sheep vdi import SOURCE NAME' or 'sheep vdi export NAME TARGET",
	"send|export-diff":            "sheep vdi backup NAME:TAG FILE",
	"receive|recv|import-diff":    "sheep vdi restore NAME FILE",
	"children":                    "sheep vdi tree",
	"snapshots|diff":              "sheep vdi history NAME",
	"revert":                      "sheep vdi rollback NAME:TAG",
	"protect":                     "sheep vdi set NAME protected=true",
	"map|attach|mount":            "sheep-nbd -c /dev/nbd0 NAME",
	"unmap|detach|umount":         "sheep-nbd -d /dev/nbd0",
	"showmapped":                  "sheep-nbd --list",
	"trash":                       "sheep vdi list --trash",
	"trash mv|move":               "sheep vdi delete NAME",
	"trash restore":               "sheep vdi undelete NAME",
	"trash rm|remove|purge":       "sheep vdi delete --purge NAME",
	"snap":                        "sheep vdi snapshot NAME:TAG",
	"snap create|add":             "sheep vdi snapshot NAME:TAG",
	"snap ls|list":                "sheep vdi history NAME",
	"snap rm|remove|delete|purge": "sheep vdi delete NAME:TAG",
	"snap rollback|revert":        "sheep vdi rollback NAME:TAG",
}

// habit returns "; did you mean ...?" for words that are no command of a group, or "".
func habit(group string, words ...string) string {
	if group != "" && group != "vdi" {
		return ""
	}
	if len(words) == 1 {
		return habitOf("", words[0])
	}
	return cmp.Or(habitOf(strings.TrimSuffix(words[0], "shot"), words[1]), habitOf("", words[0]))
}

// habitOf looks up a word that follows the word before, or that stands first.
func habitOf(before, word string) string {
	for key, ours := range habits {
		first, last, two := strings.Cut(key, " ")
		if !two {
			first, last = "", key
		}
		if first == before && slices.Contains(strings.Split(last, "|"), word) {
			return "; did you mean '" + ours + "'?"
		}
	}
	return ""
}

package main

import (
	"cmp"
	"slices"
	"strings"
)

// habits are commands of rbd, ceph, zfs, lvm, kubectl and qemu-img, with ours for the same task.
// Each key lists the alternatives for its last word.
var habits = map[string]string{
	"health":                         "sheep status",
	"df|usage|free":                  "sheep cluster space",
	"nodes|osd|hosts":                "sheep node list",
	"log|logs":                       "sheep cluster events",
	"scrub":                          "sheep cluster check",
	"iostat|perf|stats":              "sheep vdi top",
	"ls|du":                          "sheep vdi list",
	"get|inspect|describe":           "sheep vdi info NAME",
	"get node|nodes":                 "sheep node list",
	"get vdis|volumes|pv|pvc":        "sheep vdi list",
	"label|annotate":                 "sheep vdi setattr NAME KEY VALUE",
	"node inspect|describe":          "sheep node info NODE",
	"rm|del|destroy":                 "sheep vdi delete NAME",
	"mv|move":                        "sheep vdi rename NAME NEW",
	"extend|grow|expand":             "sheep vdi resize NAME +SIZE",
	"shrink|reduce":                  "sheep vdi resize NAME SIZE",
	"cp|copy|flatten":                "sheep vdi clone --copy NAME:TAG NEW",
	"convert":                        "sheep vdi import SOURCE NAME' or 'sheep vdi export NAME TARGET",
	"send|export-diff":               "sheep vdi backup NAME:TAG FILE",
	"receive|recv|import-diff":       "sheep vdi restore NAME FILE",
	"children":                       "sheep vdi tree",
	"snapshots|diff":                 "sheep vdi history NAME",
	"revert":                         "sheep vdi rollback NAME:TAG",
	"protect":                        "sheep vdi set NAME protected=true",
	"map|attach|mount":               "sheep-nbd -c /dev/nbd0 NAME",
	"unmap|detach|umount":            "sheep-nbd -d /dev/nbd0",
	"showmapped":                     "sheep-nbd --list",
	"trash":                          "sheep vdi list --trash",
	"trash mv|move":                  "sheep vdi delete NAME",
	"trash restore":                  "sheep vdi undelete NAME",
	"trash rm|remove|purge":          "sheep vdi delete --purge --id ID NAME",
	"snap":                           "sheep vdi snapshot NAME:TAG",
	"snap create|add|-c":             "sheep vdi snapshot NAME:TAG",
	"snap ls|list|-l":                "sheep vdi history NAME",
	"snap rm|remove|delete|purge|-d": "sheep vdi delete NAME:TAG",
	"snap rollback|revert|-a":        "sheep vdi rollback NAME:TAG",
	"snap clone":                     "sheep vdi clone NAME:TAG NEW",
	"snap info":                      "sheep vdi info NAME:TAG",
	"pool|pools":                     "sheep cluster space",
	"pool create|add":                "sheep vdi create --class CLASS NAME SIZE",
	"node df|du|usage":               "sheep node info",
	"node drive|drives":              "sheep node disk list' or 'sheep node disk add DIR",
	"drive|drives":                   "sheep node disk list",
	"cluster df|du|usage":            "sheep cluster space",
	"cluster health":                 "sheep status",
	"cluster scrub":                  "sheep cluster check",
	"backup create|start|add":        "sheep backup run TARGET NAME",
	"set copies|replicas":            "sheep vdi alter-copy --copies N NAME",
	"set size|volsize":               "sheep vdi resize NAME SIZE",
}

// withoutCounterpart answers the commands for which we have none.
var withoutCounterpart = map[string]string{
	"snap protect":   needsNoProtection,
	"snap unprotect": needsNoProtection,
	"snap rename":    "; a snapshot keeps its tag",
}

const needsNoProtection = "; a snapshot needs no protection for its clones, which keep their data if it is deleted"

// habit returns "; did you mean ...?" for words that are no command of a group, or "".
func habit(group string, words ...string) string {
	if group != "" && group != "vdi" {
		return habitOf(group, words[0])
	}
	if len(words) == 1 {
		return habitOf("", words[0])
	}
	first := strings.TrimSuffix(words[0], "shot")
	second, _, _ := strings.Cut(words[1], "=")
	return cmp.Or(withoutCounterpart[first+" "+second], habitOf(first, second), habitOf("", words[0]))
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

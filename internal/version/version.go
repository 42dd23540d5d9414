// Package version says which build a program is.
package version

import (
	"regexp"
	"runtime/debug"
	"strings"
)

// number is this release, or the next one with "-dev". The commit of a release removes that suffix.
// scripts/version reads this line.
const number = "0.12.0-dev"

// packaged is the output of scripts/version. The scripts that make packages and images set it with
// the linker's -X.
var packaged string

// String is a semantic version: 0.3.0 for a release, or 0.3.0-dev.TIME+gCOMMIT before it. The time
// and the commit are missing if the build did not record them.
func String() string {
	if packaged != "" {
		return packaged
	}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return number
	}
	return of(number, info)
}

// pseudoVersion is what Go calls a commit that has no tag.
var pseudoVersion = regexp.MustCompile(`[-.](\d{14})-([0-9a-f]{7})[0-9a-f]{5}(\+dirty)?$`)

func of(number string, info *debug.BuildInfo) string {
	vcs := map[string]string{}
	for _, s := range info.Settings {
		vcs[s.Key] = s.Value
	}
	time := strings.NewReplacer("-", "", ":", "", "T", "", "Z", "").Replace(vcs["vcs.time"])
	commit := vcs["vcs.revision"]
	if m := pseudoVersion.FindStringSubmatch(info.Main.Version); m != nil {
		time, commit = m[1], m[2]
	} else if tag, ok := strings.CutPrefix(info.Main.Version, "v"); ok {
		return tag
	}
	if !strings.HasSuffix(number, "-dev") || time == "" || len(commit) < 7 {
		return number
	}
	version := number + "." + time + "+g" + commit[:7]
	if vcs["vcs.modified"] == "true" {
		version += ".dirty"
	}
	return version
}

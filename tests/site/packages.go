package main

import (
	"fmt"
	"path/filepath"
	"strings"

	"github.com/sheepdog-go/sheepdog/tests/site/machine"
)

// Where the hosts find what the test gives them.
const (
	newPackage = "/srv/share/sheepdog_test.deb"
	oldPackage = "/srv/share/sheepdog_old.deb"
	firmware   = "/srv/share/guest.rom"
)

// sharePackages fills /srv/share. The first run on a machine also makes the hosts' root, which
// needs the network and some minutes.
func (s *site) sharePackages() {
	s.need(s.rig(`scripts/rig/make-hosts 13 && ` + s.packageScript(s.pkg) + ` && SHEEP_DEB=$deb share_files && rm -f "$W"/*.deb`))
	if s.plan.upgrades {
		s.need(s.rig(s.packageScript(s.from) + ` && cp "$deb" "$W/share/sheepdog_old.deb"`))
	}
	s.sharePrometheus()
	s.need(machine.BuildFirmware(s.path("share", "guest.rom")))
}

// packageScript sets $deb to the file for a value of -package or -from. A release is built from the
// history, and kept between runs.
func (s *site) packageScript(source string) string {
	quoted := func(word string) string { return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'" }
	switch {
	case source == "":
		return `deb=$(scripts/package "$W")`
	case strings.HasSuffix(source, ".deb"):
		file, err := filepath.Abs(source)
		s.need(err)
		return "deb=" + quoted(file)
	}
	return fmt.Sprintf(`commit=$(scripts/releases %s) && deb=$RIG/released/$commit.deb &&
		mkdir -p "$RIG/released" && (
			flock 9 && [ -e "$deb" ] && exit
			mkdir "$W/source" && git archive "$commit" | tar -x -C "$W/source" &&
				built=$(outside "$W/source/scripts/package" "$W/source") &&
				mv "$built" "$deb.new" && mv "$deb.new" "$deb" && rm -r "$W/source"
		) 9>"$deb.lock"`, quoted(source))
}

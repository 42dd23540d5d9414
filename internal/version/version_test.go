package version

import (
	"runtime/debug"
	"testing"
)

func TestEveryBuildHasANumber(t *testing.T) {
	git := []debug.BuildSetting{{Key: "vcs.time", Value: "2026-12-26T14:56:00Z"}, {Key: "vcs.revision", Value: "7cc36b2a1b2c3d4e5f"}}
	dirty := append(git[:2:2], debug.BuildSetting{Key: "vcs.modified", Value: "true"})
	for _, c := range []struct {
		how, number, module string
		settings            []debug.BuildSetting
		want                string
	}{
		{"without git", "0.3.0-dev", "(devel)", nil, "0.3.0-dev"},
		{"a release without git", "0.3.0", "(devel)", nil, "0.3.0"},
		{"a release without its tag", "0.3.0", "v0.0.0-20261226145600-7cc36b2a1b2c", git, "0.3.0"},
		{"a tag", "0.3.0-dev", "v0.3.0-rc.1", nil, "0.3.0-rc.1"},
		{"go install", "0.3.0-dev", "v0.0.0-20261226145600-7cc36b2a1b2c", nil, "0.3.0-dev.20261226145600+g7cc36b2"},
		{"a nested module", "0.3.0-dev", "(devel)", git, "0.3.0-dev.20261226145600+g7cc36b2"},
		{"changed files", "0.4.0-dev", "v0.3.1-0.20261226145600-7cc36b2a1b2c+dirty", dirty, "0.4.0-dev.20261226145600+g7cc36b2.dirty"},
	} {
		if got := of(c.number, &debug.BuildInfo{Main: debug.Module{Version: c.module}, Settings: c.settings}); got != c.want {
			t.Errorf("%s: got %s, want %s", c.how, got, c.want)
		}
	}
}

package main

import (
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
)

func TestATenantsVerdictFollowsItsVDIs(t *testing.T) {
	for want, all := range map[string]manage.VDIHealth{"unknown": nil, "": {1: "healthy", 2: "moving"},
		"some VDIs are damaged or full": {1: "full", 2: "healthy", 3: "damaged", 4: "full"}} {
		if got, _, _ := strings.Cut(unhealthySummary(all), ";"); got != want {
			t.Errorf("%v: got %q, want %q", all, got, want)
		}
	}
}

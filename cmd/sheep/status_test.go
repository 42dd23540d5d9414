package main

import (
	"errors"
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

func TestAPortOfAnotherProtocolIsExplained(t *testing.T) {
	err := &manage.ConnError{Addr: "127.0.0.1:7000", Err: errors.New(`malformed HTTP response "\x02"`)}
	if line := errorLine(err); !strings.Contains(line, "--listen") {
		t.Error(line)
	}
}

func TestMovingDataIsOrdinaryUnlessItLacksSpace(t *testing.T) {
	if !isOrdinary(&manage.Status{Is: manage.Moving}) || isOrdinary(&manage.Status{Is: manage.Moving, Shortages: make([]manage.Shortage, 1)}) {
		t.Error("the wrong one gets the summary")
	}
}

package main

import (
	"bufio"
	"io"
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/internal/app/cli/clitest"
)

// TestCommandReference: docs/reference/sheep.md is what the program's help says.
func TestCommandReference(t *testing.T) {
	s := &shell{out: bufio.NewWriter(io.Discard)}
	clitest.Check(t, s.app("sheep"), "../../docs/reference/sheep.md")
}

func TestReferenceNamesAVariableThatIsTheOnlyDefault(t *testing.T) {
	if page := clitest.Page(new(shell).app("sheep")); !strings.Contains(page, "| $SHEEP_JOIN_TOKEN |") {
		t.Error("the default of --join-token is not its variable alone")
	}
}

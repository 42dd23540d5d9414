package main

import (
	"bufio"
	"io"
	"testing"

	"github.com/sheepdog-go/sheepdog/internal/cli/clitest"
)

// TestCommandReference: docs/reference/sheep.md is what the program's help says.
func TestCommandReference(t *testing.T) {
	s := &shell{out: bufio.NewWriter(io.Discard)}
	clitest.Check(t, s.app("sheep"), "../../docs/reference/sheep.md")
}

// Package repo checks the repository as a whole: imports, documentation and the lists of rules.
package repo

import (
	"log"
	"os"
	"testing"
)

// TestMain runs the tests in the root of the repository, where their paths begin.
func TestMain(m *testing.M) {
	if err := os.Chdir("../.."); err != nil {
		log.Fatal(err)
	}
	m.Run()
}

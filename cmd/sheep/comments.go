package main

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/textfile"
	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket"
)

// The services build their command lines from environment files, in which systemd takes a comment
// after a value for part of the value.

const commentAdvice = "in a service's configuration, a comment needs a line of its own"

func commentInArguments(c *cli.Context, argument string) error {
	return usagef("%s: '%s' looks like a comment: %s", c.Command.HelpName, argument, commentAdvice)
}

// refuseComments precedes the action of a command that a service runs. Its first argument is a
// place for data. One that is in use keeps working, whatever its name is.
func (s *shell) refuseComments(c *cli.Context) error {
	switch place := c.Args().First(); {
	case slices.Contains(c.Args().Slice(), "#"):
		return commentInArguments(c, "#")
	case textfile.WithoutComments(place) == place:
	case s.inUse(c, place):
		fmt.Fprintf(s.err, "Warning: '%s' is used with its comment: %s\n", place, commentAdvice)
	default:
		return commentInArguments(c, place)
	}
	return nil
}

// inUse reports whether a bucket may have an archive, or the directory with the comment exists.
func (s *shell) inUse(c *cli.Context, place string) bool {
	if isBucket(place) {
		_, err := s.openBucket(c, place, bucket.Read)
		return !errors.Is(err, bucket.ErrNoArchive)
	}
	return slices.ContainsFunc(append(strings.Split(place, ","), place), func(dir string) bool {
		_, err := os.Stat(dir)
		return err == nil && textfile.WithoutComments(dir) != dir
	})
}

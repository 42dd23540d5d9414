package cliflags

import (
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/door"
)

// AllowUser is the flag that admits further local users to a program's TCP ports.
func AllowUser(usage string) cli.Flag {
	return &cli.StringFlag{Name: "allow-user", EnvVars: []string{"SHEEP_ALLOW_USER"}, Usage: usage}
}

// AllowedUsers reads that flag. Errors wrap errUsage.
func AllowedUsers(c *cli.Context) (users door.Users, err error) {
	for name := range strings.SplitSeq(c.String("allow-user"), ",") {
		if name = strings.TrimSpace(name); name == "" {
			continue
		}
		uid, err := id(name, lookupUser)
		if err != nil {
			return nil, fmt.Errorf("%w --allow-user '%s': %w", errUsage, name, err)
		}
		users = append(users, uid)
	}
	return users, nil
}

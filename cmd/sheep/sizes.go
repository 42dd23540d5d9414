package main

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
)

// sizeChange reads the SIZE of `vdi resize`, and returns the function that gives the new size. With
// a sign, that is relative to the VDI's size in a map.
func sizeChange(c *cli.Context, name, text string) (func(*state.Map) (uint64, error), error) {
	if !strings.HasPrefix(text, "+") && !strings.HasPrefix(text, "-") {
		size, err := sizeArgument(text)
		return func(*state.Map) (uint64, error) { return size, nil }, err
	}
	change, err := units.ParseSize(text[1:])
	if err != nil {
		return nil, usagef("%s: %v", c.Command.HelpName, err)
	}
	return func(now *state.Map) (uint64, error) {
		switch v, err := manage.Lookup(now, name, ""); {
		case err != nil:
			return 0, err
		case text[0] == '+' && change > state.SizeMax-v.Size:
			return 0, usagef("Invalid size '%s': a VDI has at most %s", text, units.Human(state.SizeMax))
		case text[0] == '+':
			return state.RoundSize(v.Size + change)
		case change >= v.Size:
			return 0, usagef("Invalid size '%s': VDI %s has only %s", text, name, units.Human(v.Size))
		default:
			return state.RoundSize(v.Size - change)
		}
	}, nil
}

// sizeRemark explains a tiny size without a unit, which rbd and lvm take for megabytes. It is ""
// for any other size.
func sizeRemark(text string) string {
	if n, err := strconv.ParseUint(strings.TrimLeft(text, "+-"), 10, 64); err != nil || n >= 1<<20 {
		return ""
	}
	return fmt.Sprintf("The size %[1]s is in bytes; megabytes are written as %[1]sM, and gigabytes as %[1]sG.", text)
}

func (s *shell) remarkOnSize(text string) {
	if remark := sizeRemark(text); remark != "" && !s.dog {
		fmt.Fprintln(s.err, remark)
	}
}

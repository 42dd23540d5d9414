package cmdline

import (
	"flag"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/internal/units"
)

// acceptDays makes every cli.DurationFlag read its value with units.ParseDuration.
func acceptDays(flags []cli.Flag) {
	for i, f := range flags {
		if d, ok := f.(*cli.DurationFlag); ok {
			flags[i] = durationFlag{d}
		}
	}
}

type durationFlag struct{ *cli.DurationFlag }

func (f durationFlag) Apply(set *flag.FlagSet) error {
	if err := f.DurationFlag.Apply(set); err != nil {
		return err
	}
	for _, name := range f.Names() {
		defined := set.Lookup(name)
		defined.Value = durationValue{defined.Value.(flag.Getter)}
	}
	return nil
}

// durationValue converts days before package flag sees them.
type durationValue struct{ flag.Getter }

func (v durationValue) Set(text string) error {
	d, err := units.ParseDuration(text)
	if err != nil {
		return err
	}
	return v.Getter.Set(d.String())
}

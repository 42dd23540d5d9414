package main

import (
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/internal/plain"
)

const defaultPrefix = "default-"

// termFlags are the flags for a tenant's ceilings and defaults. Each is named after its key.
var termFlags = []struct{ name, usage string }{
	{"iops", "hold each of its VDIs to `N` requests per second"},
	{"bandwidth", "hold each of its VDIs to `SIZE` per second"},
	{"burst", "let unused iops and bandwidth accumulate for `DURATION` at most"},
	{defaultPrefix + "snapshots", "give its new VDIs the snapshot `RULE`, such as '24 hourly, 7 daily'"},
	{defaultPrefix + "backup", "with `VALUE` false, have backups skip its new VDIs"},
	{defaultPrefix + "mirror", "put its new VDIs into the mirror `SET`"},
	{defaultPrefix + "copies", "give its new VDIs `N` copies"},
	{defaultPrefix + "code", "give its new VDIs the erasure code `K:M`"},
	{defaultPrefix + "class", "keep its new VDIs on drives of `CLASS`"},
}

func tenantTermFlags(absent string) (flags []cli.Flag) {
	for _, f := range termFlags {
		flags = append(flags, &cli.StringFlag{Name: f.name, DefaultText: absent, Usage: f.usage + ", or none"})
	}
	return append(flags, &cli.StringFlag{Name: "may-set", DefaultText: absent,
		Usage: "let it change the settings in `LIST`, such as snapshots,backup,mirror,guest,protected, or none"})
}

// termOptions returns the terms that the flags change; nil if there are none.
func termOptions(c *cli.Context) (*manage.Terms, error) {
	var t manage.Terms
	for _, f := range termFlags {
		if !c.IsSet(f.name) {
			continue
		}
		value := c.String(f.name)
		switch value {
		case "":
			return nil, usagef("Invalid --%s '': give a value, or %s", f.name, noLimit)
		case noLimit:
			value = ""
		}
		to := &t.Ceilings
		key, isDefault := strings.CutPrefix(f.name, defaultPrefix)
		if isDefault {
			to = &t.Defaults
		}
		if *to == nil {
			*to = map[string]string{}
		}
		(*to)[key] = value
	}
	if list := c.String("may-set"); list == noLimit {
		t.MaySet = &[]string{}
	} else if c.IsSet("may-set") {
		t.MaySet = new(strings.Split(strings.ReplaceAll(list, " ", ""), ","))
	}
	if t.Ceilings == nil && t.Defaults == nil && t.MaySet == nil {
		return nil, nil
	}
	return &t, nil
}

// describeTerms prints what the table of tenants has no room for.
func (s *shell) describeTerms(t manage.Tenant) {
	heading := plain.Lines("\n" + plain.Text(t.Name) + "\n")
	for _, line := range [][2]string{{"Stored:", manage.HoldingsText(t.Holds)}, {"Ceilings:", manage.TermsText(t.Ceilings)},
		{"Defaults:", manage.TermsText(t.Defaults)}, {"May set:", strings.Join(t.MaySet, ", ")}} {
		if line[1] != "" {
			s.printf("%s  %-9s %s\n", heading, line[0], line[1])
			heading = ""
		}
	}
}

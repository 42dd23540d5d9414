package manage

import (
	"fmt"

	"github.com/sheepdog-go/sheepdog/internal/units"
)

// The cluster map shows which holders are down. Only a group's primary knows of shards that a
// holder in service lacks, after the loss of a drive or corruption.

// ShardStatus sums up the reports of all primaries.
type ShardStatus struct {
	Missing    int    `json:"missing" description:"shards that holders in service lack, or that are corrupt"`
	Groups     int    `json:"groups" description:"groups with such shards"`
	NoSpare    int    `json:"noSpare,omitempty" description:"those of them that cannot lose another shard"`
	Pending    int    `json:"pending,omitempty" description:"groups whose shards are about to be listed"`
	Unreadable int    `json:"unreadable,omitempty" description:"stripes with too few shards: reads of them wait"`
	Lost       int    `json:"lost,omitempty" description:"stripes with blocks whose reads fail, after a forced recovery or too much corruption"`
	Unmovable  int    `json:"unmovable,omitempty" description:"those of them that keep a holder from being replaced"`
	Problem    string `json:"problem,omitempty" description:"one reason for which a rebuild does not proceed"`
}

// ShardGroupsOf lists the groups that nodes with a lease report.
func ShardGroupsOf(nodes []Node) (list []ShardGroup) {
	for _, n := range nodes {
		if n.Self != nil && n.Self.Lease {
			list = append(list, n.Self.Shards...)
		}
	}
	return list
}

// SumShards sums up reports.
func SumShards(groups []ShardGroup) (sum ShardStatus) {
	for _, g := range groups {
		sum.Missing, sum.Unreadable, sum.Lost = sum.Missing+g.Missing, sum.Unreadable+g.Unreadable, sum.Lost+g.Lost
		sum.Unmovable += g.Unmovable
		if g.Missing > 0 {
			sum.Groups++
		}
		if g.Missing > 0 && g.Spare <= 0 {
			sum.NoSpare++
		}
		if g.Pending {
			sum.Pending++
		}
		if sum.Problem == "" {
			sum.Problem = g.Problem
		}
	}
	return sum
}

// Text describes the missing shards.
func (s ShardStatus) Text() string {
	text := fmt.Sprintf("%s missing or corrupt in %s", units.Count(s.Missing, "shard", "shards"), units.Count(s.Groups, "group", "groups"))
	if s.Problem != "" {
		return text + "; the rebuild fails: " + s.Problem
	}
	return text + "; rebuilding"
}

package manage

import "github.com/sheepdog-go/sheepdog/cluster/health"

// These parts of the answers are what the health model reads or returns, so it defines them.
type (
	Aside        = health.Aside
	Cause        = health.Cause
	Exception    = health.Exception
	Expiry       = health.Expiry
	Forecast     = health.Forecast
	Health       = health.Tally
	Loss         = health.Loss
	Metadata     = health.Metadata
	NoRoom       = health.NoRoom
	Rebuild      = health.Spare
	SecurityNote = health.Weakness
	ShardGroup   = health.Led
	Share        = health.Share
	Shortage     = health.Shortage
	SlowDrive    = health.SlowDrive
	SpaceLimit   = health.Limit
	Survival     = health.Survival
	Wait         = health.Waiting
)

package replica

import "github.com/sheepdog-go/sheepdog/objstore/stripe"

// inFlight says that shards of this name may be about to get their record. mu is held.
func (l *leading) inFlight(stripe.Name) bool { return false }

package mirror

import (
	"errors"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

// A set whose rounds receive data that the standby cannot keep rests between them (H5). Other
// failures cost only a few requests, so the next interval tries again.

// restMax bounds a rest. The service does not see what would end the failure, such as free space.
const restMax = manage.MirrorLagLimit

// rest is the state of a set whose last round was wasted. The zero value does not rest.
type rest struct {
	failure Result
	pause   time.Duration
	until   time.Time
	roles   [2]uint64
}

// after returns the rest that follows a round, which began with the sites in this state.
func (r rest) after(res Result, both sites, every time.Duration) rest {
	if _, alone := errors.AsType[joinError](res.Err); alone || !wasted(res.Err, res.Bytes) {
		return rest{}
	}
	pause := nextPause(r.pause, every)
	return rest{Result{Set: res.Set, Outcome: Failed, Round: res.Round, Err: res.Err}, pause, time.Now().Add(pause), rolesOf(both, res.Set)}
}

// wasted reports whether a transfer has received data in vain. After a broken stream, the next one
// continues where it ended.
func wasted(err error, bytes int64) bool {
	return err != nil && bytes > 0 && !backup.Broken(err) && !errors.Is(err, errBusy)
}

// nextPause doubles a pause. The first ends before the next interval.
func nextPause(last, every time.Duration) time.Duration { return min(max(2*last, every/2), restMax) }

// lasts reports whether the set still rests. A change of role at either site ends that at once.
func (r rest) lasts(both sites) bool {
	return time.Now().Before(r.until) && r.roles == rolesOf(both, r.failure.Set)
}

func rolesOf(both sites, name string) (since [2]uint64) {
	for i, site := range []manage.Mirrors{both.here, both.there} {
		if set := find(site, name); set != nil {
			since[i] = set.Since
		}
	}
	return since
}

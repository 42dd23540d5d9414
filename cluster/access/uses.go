package access

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// inUseFor is how long a token counts as in use after a request. A program that has a VDI open
// renews its session every few seconds, also while its guest is idle.
const inUseFor = 10 * time.Minute

// uses records which tokens are still in use, so that their expiry can be announced even if their
// users have newer ones. It has only tokens that the cluster map has had.
type uses struct {
	byKey sync.Map // of *use
}

type use struct {
	last atomic.Int64 // Unix seconds
	open atomic.Int32 // NBD connections, which may be silent for days
}

// note records a use of the token with this key.
func (u *uses) note(key string, now time.Time) *use {
	entry, ok := u.byKey.Load(key)
	if !ok {
		entry, _ = u.byKey.LoadOrStore(key, new(use))
	}
	it := entry.(*use)
	if it.last.Load() != now.Unix() { // all of a guest's requests come here
		it.last.Store(now.Unix())
	}
	return it
}

// hold counts a token as in use until release is called.
func (u *uses) hold(key string) (release func()) {
	it := u.note(key, time.Now())
	it.open.Add(1)
	return sync.OnceFunc(func() {
		it.last.Store(time.Now().Unix())
		it.open.Add(-1)
	})
}

// TokensInUse returns the ids of the tokens that expire, and with which a client is connected here
// or has lately sent a request. g may be nil.
func (g *Gate) TokensInUse() (ids []string) {
	if g == nil {
		return nil
	}
	for key, entry := range g.uses.byKey.Range {
		if it := entry.(*use); it.open.Load() > 0 || time.Since(time.Unix(it.last.Load(), 0)) < inUseFor {
			ids = append(ids, state.UserToken{Key: key.(string)}.ID())
		} else {
			g.uses.byKey.Delete(key)
		}
	}
	slices.Sort(ids)
	return ids
}

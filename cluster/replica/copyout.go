package replica

import (
	"context"
	"errors"
	"fmt"

	"github.com/sheepdog-go/sheepdog/cluster/replica/internal/copier"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// copyTo makes a replica's object what ours is. Most of it is copied while writes go on. They wait
// while what changed meanwhile follows and the object is installed: milliseconds. back: the replica
// is in sync, and has lost the object. common is as in copier.Config.
func (l *leading) copyTo(ctx context.Context, m *member, key objstore.Key, common uint64, back bool) (copier.Result, error) {
	here, _, err := l.tenure.object(ctx, key)
	if err != nil {
		return copier.Result{}, err
	}
	there := &objectThere{ctx: ctx, l: l, m: m, key: key}
	if back {
		there.flags = flagBack
		l.mu.Lock()
		m.keepsLane = true // R30
		l.mu.Unlock()
	}
	pay := func(n int) error { return l.e.payCopy(ctx, n) }
	cfg := copier.Config{Source: here, Target: there, Layers: l.e.copiedLayers(), Common: common, Pay: pay, Heal: healWith(l.healer.heal)}
	l.healer.spare(&cfg, there)
	c := copier.New(cfg)
	if err := c.Precopy(); err != nil {
		return c.Result, err
	}
	// finishCopy asks again, but should seldom have to wait for the map while writes are paused.
	if err := l.checkMap(ctx, m, nil); err != nil {
		return c.Result, err
	}
	if err := l.finishCopy(c, there, back); err != nil {
		return c.Result, err
	}
	return c.Result, pay(c.Unpaid + objstore.BlockSize)
}

// healWith turns a function that repairs a block, or returns errNoCopy, into a copier's Heal.
func healWith(heal func(*objstore.BlockError) error) func(*objstore.BlockError) (bool, error) {
	return func(bad *objstore.BlockError) (bool, error) {
		err := heal(bad)
		if errors.Is(err, errNoCopy) {
			return false, nil
		}
		return err == nil, err
	}
}

// finishCopy copies the rest of an object while nothing changes it.
func (l *leading) finishCopy(c *copier.Copier, there *objectThere, back bool) error {
	key, m := there.key, there.m
	resume, err := l.tenure.pause(there.ctx, key)
	if err != nil {
		return err
	}
	defer resume()
	if back && !l.hasAll(m, key) {
		return fmt.Errorf("the in-sync set is changing: %w", errLater)
	}
	if err := l.checkMap(there.ctx, m, nil); err != nil { // R27
		return err
	}
	err = c.Finish()
	if errors.Is(err, objstore.ErrDamaged) { // ours cannot be a source before it is whole itself
		if err = l.healer.replaceLost(key, nil, forResync); err == nil {
			err = c.Finish()
		}
	}
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if m.joiner != nil {
		delete(m.joiner.pending, key)
	}
	return nil
}

// restore gives a member of the set an object back whose tables it has lost. The member gets a copy
// as a joiner would, but of this object alone, and stays in the set meanwhile. So the other objects
// of the group keep all their copies, and even the smallest set can heal.
func (t *Tenure) restore(m *member, key objstore.Key) error {
	l := t.l
	if _, err := l.copyTo(l.e.ctx, m, key, 0, true); err != nil {
		return fmt.Errorf("restore object %v on node %d: %w", key, m.Node, err)
	}
	l.e.Stats.Repaired.Add(1)
	return nil
}

// hasAll says that a member has every entry that changed an object. Only then it may get the object
// back, while writes to it are paused.
func (l *leading) hasAll(m *member, key objstore.Key) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.member(m.Member) == m && m.membership == inSync && l.uncommitted(key, 0, objstore.BlocksPerObject, 0) == 0
}

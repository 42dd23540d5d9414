// Package watch polls a cluster's findings, and reports each lasting change of its warnings.
//
// It runs in a client, because a hook on the leader would be silent exactly when the quorum is
// lost. Delivery is at least once for each watcher: a report counts as delivered when the program
// has exited with status 0, and a state file keeps that across restarts.
//
// Goroutines: none but the caller's, so one program runs at a time.
package watch

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/health"
	"github.com/sheepdog-go/sheepdog/internal/wait"
)

const (
	// DefaultSettle is longer than an election or the restart of a node.
	DefaultSettle = 30 * time.Second

	pollMin, pollMax   = time.Second, 10 * time.Second
	retryMin, retryMax = 30 * time.Second, 5 * time.Minute
	// unsettledMax is after how many times Config.Settle a set is reported although it keeps
	// changing. Otherwise one finding that flaps would hide all others.
	unsettledMax = 4
)

// Config describes a watcher.
type Config struct {
	// Poll observes the cluster. known are the addresses of the nodes that it had before.
	Poll func(ctx context.Context, known Members) Observation
	// Deliver returns nil once the report has reached its receiver.
	Deliver func(context.Context, Report) error
	State   string        // the state file
	Settle  time.Duration // how long a set of findings must last
	Repeat  time.Duration // the longest time between two reports; 0: no limit
	Log     *slog.Logger
}

type watcher struct {
	Config
	saved saved

	seen      string      // the id of the set that the last poll saw
	seenSince time.Time   // when a poll first saw it
	matched   time.Time   // when a poll last saw the settled set
	settled   Observation // the newest observation of the set that has lasted
	lasted    bool        // false until a set has lasted

	retry time.Time // no delivery before then
	pause time.Duration
}

// Run watches until ctx ends. It fails only at the start, if it cannot use the state file.
func Run(ctx context.Context, cfg Config) error {
	w := &watcher{Config: cfg, matched: time.Now()}
	var err error
	if w.saved, err = load(cfg.State, cfg.Log); err != nil {
		return err
	}
	w.saved.Findings = slices.DeleteFunc(w.saved.Findings, isInformation) // which release 0.6 saved too
	w.Log.Info("watching the cluster", "state", cfg.State)
	for {
		o := w.Poll(ctx, w.saved.Members)
		if ctx.Err() != nil {
			return nil
		}
		w.observe(o)
		if reason := w.due(); reason != "" {
			w.report(ctx, reason)
		}
		if wait.Sleep(ctx, min(max(w.Settle/3, pollMin), pollMax)) != nil {
			return nil
		}
	}
}

func isInformation(f health.Finding) bool { return f.Severity == health.Info }

// calls returns the findings that call for a person. Only a change of these is reported.
//
// A reported warning has not ended while it is merely expected. Nor has one about redundancy while
// a maintenance hides it behind another.
func (w *watcher) calls(o Observation) []health.Finding {
	list := slices.DeleteFunc(slices.Clone(o.Findings), isInformation)
	for _, old := range w.saved.Findings {
		same := func(f health.Finding) bool { return f.Key == old.Key }
		hides := func(f health.Finding) bool {
			return f.Expected && (same(f) || f.Code.Topic() == health.OnRedundancy && old.Code.Topic() == health.OnRedundancy)
		}
		if !slices.ContainsFunc(list, same) && slices.ContainsFunc(o.Findings, hides) {
			list = append(list, old)
		}
	}
	return list
}

// observe decides whether o has lasted.
func (w *watcher) observe(o Observation) {
	if known := &w.saved.Members; len(o.Members.Addrs) > 0 && (known.Cluster != o.Members.Cluster || !slices.Equal(known.Addrs, o.Members.Addrs)) {
		*known = o.Members
		w.save()
	}
	now, id := time.Now(), idOf(w.calls(o))
	if id != w.seen {
		w.seen, w.seenSince = id, now
		w.Log.Info("findings", "now", summaryOf(o.Findings), "status", o.Status)
	}
	if w.lasted && id == idOf(w.calls(w.settled)) || now.Sub(w.seenSince) >= w.Settle || now.Sub(w.matched) >= unsettledMax*w.Settle {
		w.settled, w.lasted, w.matched = o, true, now
	}
	// An acknowledgement is not reported, but its end is.
	for i, reported := range w.saved.Findings {
		for _, f := range w.settled.Findings {
			if f.Key == reported.Key && f.Acknowledged != nil && reported.Acknowledged == nil {
				w.saved.Findings[i].Acknowledged = f.Acknowledged
				w.save()
			}
		}
	}
}

// due returns the reason for a report now, or "".
func (w *watcher) due() Reason {
	switch {
	case !w.lasted || time.Now().Before(w.retry):
		return ""
	case w.saved.Unsure || hasNews(w.calls(w.settled), w.saved.Findings):
		return Change
	case w.Repeat > 0 && time.Since(w.saved.Time) >= w.Repeat:
		return Repeat
	}
	return ""
}

func (w *watcher) report(ctx context.Context, reason Reason) {
	if reason == Change && !w.saved.Unsure {
		w.saved.Unsure = true
		w.save()
	}
	r := newReport(reason, w.settled, w.calls(w.settled), w.saved.Findings)
	if err := w.Deliver(ctx, r); err != nil {
		w.pause = min(max(2*w.pause, retryMin), retryMax)
		if w.retry = time.Now().Add(w.pause); ctx.Err() == nil {
			w.Log.Warn("the report was not delivered", "id", r.ID, "err", err, "retry", w.pause, "next", "check the program and its output above")
		}
		return
	}
	w.Log.Info("reported", "id", r.ID, "reason", reason, "findings", r.Summary)
	w.saved.Findings, w.saved.Time, w.saved.Unsure, w.pause = briefsOf(w.calls(w.settled)), time.Now(), false, 0
	w.save()
}

// save does not stop the watcher: a full drive may be the very thing to report.
func (w *watcher) save() {
	if err := w.saved.write(w.State); err != nil {
		w.Log.Warn("cannot save the state; a restart may repeat a report or miss a recovery", "err", err, "next", "free space there")
	}
}

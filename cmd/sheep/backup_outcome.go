package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/units"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
	"github.com/sheepdog-go/sheepdog/vdi/backup/flow"
)

// outcomeTimeout bounds the report of a run, which may have failed for lack of a quorum.
const outcomeTimeout = 15 * time.Second

// backupRemedy returns the advice for the failure of a run, or "" if the error has its own.
func backupRemedy(err error) string {
	switch {
	case errors.Is(err, flow.ErrStuck):
		return "check the target and `sheep status`"
	case errors.Is(err, archive.ErrUnmerged):
		return "free that much space, or move the directory to a larger file system"
	case errors.Is(err, archive.ErrFull):
		return "free some space, or keep fewer backups with --keep, which deletes the others permanently"
	}
	return ""
}

// standbyLagMax is how old the data of a mirror's copy may be for its backup to count. It leaves
// room for a mirror that runs once a day.
const standbyLagMax = 26 * time.Hour

// checkStandbys fails if a run has backed up copies whose mirror has long stopped. These backups
// are dated by the run, and would pass for current ones.
func (s *shell) checkStandbys(c *cli.Context, m *state.Map, disks []string) error {
	copies := slices.DeleteFunc(slices.Clone(disks), func(name string) bool { return !m.Standby(m.Working(name)) })
	if len(copies) == 0 {
		return nil
	}
	all, err := request(s, c, "the lag of the mirrors is unknown", (*manage.Client).Mirrors)
	if err != nil {
		return err
	}
	return staleCopies(all.Sets, copies)
}

func staleCopies(sets []manage.MirrorStatus, copies []string) error {
	var stale []error
	for _, set := range sets {
		names := slices.DeleteFunc(slices.Clone(set.VDIs), func(name string) bool { return !slices.Contains(copies, name) })
		behind := set.Lag != nil && *set.Lag > standbyLagMax.Seconds()
		if len(names) > 0 && behind && !set.Emptied {
			stale = append(stale, fmt.Errorf("the backups of %s hold old data, because mirror set %s has a lag of %s: "+
				"`sheep mirror status` has the next step", units.Some(names, namesShown), set.Name, set.LagText()))
		}
	}
	return inOneLine(stale)
}

// outcomeOf describes a run for its cluster. It returns nil if the run was interrupted, or gave way
// to another one.
func outcomeOf(ctx context.Context, args, selected []string, rows []backupRow, err error) *state.BackupEnded {
	if cause := context.Cause(ctx); err != nil && cause == flow.ErrStuck {
		err = cause
	} else if err != nil && cause != nil || errors.Is(err, archive.ErrBusy) {
		return nil
	}
	end := &state.BackupEnded{Target: strings.TrimRight(args[0], "/"), Selection: strings.Join(args[1:], " ")}
	if !isBucket(args[0]) && !strings.HasPrefix(args[0], clusterScheme) {
		end.Target, _ = filepath.Abs(args[0])
	}
	saved := map[string]bool{}
	for _, r := range rows {
		saved[r.Name] = r.Error == ""
		end.Saved = end.Saved || r.Error == ""
	}
	if err != nil {
		end.Why, end.Next = state.OneLine(err.Error()), backupRemedy(err)
		end.VDIs = slices.DeleteFunc(slices.Clone(selected), func(name string) bool { return saved[name] })
	}
	return end
}

// reportOutcome makes a failed run a finding of its cluster, and ends that after a good one. The
// findings are for operators, so a tenant's run reports nothing.
func (s *shell) reportOutcome(ctx context.Context, m *state.Map, propose proposer, end *state.BackupEnded) {
	if end == nil || m.ViewerTenant() != "" || !end.Changes(m) {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), outcomeTimeout)
	defer cancel()
	res, err := propose(ctx, &state.Command{BackupEnded: end})
	if err == nil {
		err = res.Err()
	}
	if err != nil && end.Why == "" { // a failure has its own message
		s.backupWarning(fmt.Sprintf("the cluster could not record the end of this run: %v", err))
	}
}

// adoptTarget tells a new cluster of the target from which it was restored, so that the failure of
// its very first run is a finding too.
func (s *shell) adoptTarget(ctx context.Context, to *backup.Target, target string) {
	end, m := outcomeOf(ctx, []string{target}, nil, nil, nil), to.Client.Map()
	if end.Saved = true; m.Access.Viewer == "" && !slices.ContainsFunc(m.BackupTargets, func(t state.BackupTarget) bool { return t.Name == state.OneLine(end.Target) }) {
		s.reportOutcome(ctx, m, to.Propose, end)
	}
}

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/cmdline"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/nodes"
	"github.com/sheepdog-go/sheepdog/internal/app/cli/output"
	"github.com/sheepdog-go/sheepdog/internal/units"
	"github.com/sheepdog-go/sheepdog/vdi/mirror"
)

const (
	// peerToken is the environment variable for the token of the other site.
	peerToken = "SHEEP_PEER_TOKEN"

	mirrorEveryMin = 5 * time.Second // each round parks the guests' writes for a moment
	bandwidthMin   = 16 << 10
	// mirrorRepeat is how often the service repeats a warning, or the progress of a VDI.
	mirrorRepeat = 10 * time.Minute
)

func (s *shell) mirrorRunCommand() *command {
	return &command{Command: cli.Command{Name: "run", Usage: "pull the sets for which this cluster is the standby", Action: s.mirrorRun, Before: s.refuseComments,
		Description: "Without --every, it brings each set up to date once, and fails if a set does. It also pulls the other site's new sets. " +
			"The token for the other site comes from --peer-token-file, SHEEP_PEER_TOKEN or SHEEP_PEER_TOKEN_FILE.", Flags: withAsk(
			&cli.DurationFlag{Name: "every", Usage: "keep running, and begin a round at this `INTERVAL`, such as 30s (at least 5s)"},
			&cli.StringFlag{Name: "bandwidth", Usage: "receive at most this `SIZE` per second, such as 10M"},
			peerTokenFlag())},
		Args: []argument{{Name: "SITE", Help: "sheep://HOST, the other site; a list of its nodes has commas", Complete: cmdline.Nothing},
			{Name: "SET", Help: "a mirror set's name, or a pattern such as 'shop*' (default: all)", Complete: cmdline.MirrorSets, Optional: true, Repeated: true}},
		Examples: []string{"sheep mirror run sheep://10.1.0.1 --peer-token-file site-a.token", "sheep mirror run sheep://10.1.0.1,10.1.0.2 'shop*' --every 30s --bandwidth 10M"}}
}

func peerTokenFlag() cli.Flag {
	return &cli.StringFlag{Name: "peer-token-file", TakesFile: true, Usage: "read the token for the other site from `FILE`"}
}

// mirrorRow is what a run did for one set.
type mirrorRow struct {
	Set      string         `json:"set"`
	Outcome  mirror.Outcome `json:"outcome"`
	Round    string         `json:"round,omitempty"`
	Received int64          `json:"received"` // bytes
	Error    string         `json:"error,omitempty"`
}

func (s *shell) mirrorRun(c *cli.Context) error {
	cfg, addrs, err := mirrorOptions(c)
	if err != nil {
		return err
	}
	if c.IsSet("every") {
		s.becomeService()
	}
	log := &mirrorLog{s: s, verb: "receiving", style: style(c), every: c.Duration("every"), said: map[string]map[string]time.Time{}, shown: map[string]time.Time{}}
	cfg.Progress = log.progress
	err = s.withMirror(c, cfg, addrs, func(ctx context.Context, service *mirror.Service) error {
		if log.every != 0 {
			s.waits.Stop()
			service.Run(ctx, log.every, log.served)
			return nil
		}
		results, err := service.Once(ctx)
		if err != nil {
			return err
		}
		return log.summarize(results, cfg.Sets)
	})
	return wrapFailure("Failed to mirror from "+c.Args().First(), err)
}

// withMirror calls f with a service between this site and the nodes at addrs.
func (s *shell) withMirror(c *cli.Context, cfg mirror.Config, addrs []string, f func(context.Context, *mirror.Service) error) error {
	token := func() (*access.Token, error) {
		if file := c.String("peer-token-file"); file != "" {
			return nodes.ReadToken(file)
		}
		return nodes.TokenIn(peerToken)
	}
	if t, err := token(); err != nil {
		return err
	} else if t == nil {
		s.backupWarning("there is no token for the other site, so the connection to it is not encrypted")
	}
	cfg.There = mirror.NewSite(addrs, func(addr string) (*manage.Client, error) {
		t, err := token()
		return manage.NewClientOn(nodes.Network(t), addr), err
	})
	defer cfg.There.Close()
	return s.withClient(c, func(ctx context.Context, cl *client.Client, propose proposer) error {
		own, err := address(c)
		if err != nil {
			return err
		}
		cfg.Client, cfg.Propose = cl, propose
		cfg.Here = mirror.NewSite([]string{own}, func(addr string) (*manage.Client, error) { return nodes.Admin(addr), nil })
		defer cfg.Here.Close()
		err = f(ctx, mirror.New(cfg))
		if _, ok := errors.AsType[*manage.ConnError](err); ok {
			return systemf("%v", err) // without the advice to use -a, which is for this site
		}
		return err
	})
}

// parseSite returns the nodes of an argument such as sheep://HOST1,HOST2.
func parseSite(text string) ([]string, error) {
	hosts, ok := strings.CutPrefix(text, clusterScheme)
	hosts = strings.TrimSuffix(strings.ReplaceAll(hosts, ","+clusterScheme, ","), "/")
	addrs := nodes.Split(hosts, 0)
	if !ok || len(addrs) == 0 || strings.ContainsAny(hosts, "/@?# ") {
		return nil, usagef("Invalid site '%s': write it like sheep://HOST or sheep://HOST1,HOST2:7001", text)
	}
	return addrs, nil
}

// mirrorOptions checks the command line, and returns the other site's nodes.
func mirrorOptions(c *cli.Context) (cfg mirror.Config, addrs []string, err error) {
	if addrs, err = parseSite(c.Args().First()); err != nil {
		return cfg, nil, err
	}
	cfg.Sets = c.Args().Tail()
	for _, p := range cfg.Sets {
		if _, err := path.Match(p, ""); err != nil {
			return cfg, nil, usagef("Invalid pattern '%s': %v", p, err)
		}
	}
	if c.IsSet("every") && c.Duration("every") < mirrorEveryMin {
		return cfg, nil, usagef("--every must be at least %s", mirrorEveryMin)
	}
	if c.IsSet("bandwidth") {
		rate, err := units.ParseSize(c.String("bandwidth"))
		if err != nil || rate < bandwidthMin || rate > math.MaxInt64 {
			return cfg, nil, usagef("--bandwidth takes a size of at least %dK, such as 10M, not '%s'", bandwidthMin>>10, c.String("bandwidth"))
		}
		cfg.Bandwidth = int64(rate)
	}
	return cfg, addrs, nil
}

// mirrorLog prints what a run does. A service prints rounds and changes of state, so that an idle
// or failing set does not fill the journal.
type mirrorLog struct {
	s     *shell
	verb  string // of its progress
	style output.Style
	every time.Duration // 0: a single run

	mu    sync.Mutex
	said  map[string]map[string]time.Time // by set, its last warnings and when they were printed
	shown map[string]time.Time            // by VDI, when its progress is next printed
}

func (l *mirrorLog) progress(vdi string, done, size uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.s.waits.Advance()
	pause := plainEvery
	if l.every != 0 {
		pause = time.Minute
	}
	due, begun := l.shown[vdi]
	if late := time.Since(due); !begun || late > pause { // a new transfer
		l.shown[vdi] = time.Now().Add(pause)
	} else if late >= 0 {
		l.shown[vdi] = time.Now().Add(pause)
		fmt.Fprintf(l.s.err, "%s %s: at %s of %s\n", l.verb, vdi, units.Human(done), units.Human(size))
	}
}

func rowOfMirror(r mirror.Result) mirrorRow {
	row := mirrorRow{Set: r.Set, Outcome: r.Outcome, Round: r.Round, Received: r.Bytes}
	if r.Err != nil {
		row.Error = r.Err.Error()
	}
	return row
}

func (l *mirrorLog) print(r mirror.Result) {
	switch row := rowOfMirror(r); {
	case l.style == output.Raw:
		output.Fields(l.s.out, row.Set, row.Outcome, row.Received, cmp.Or(row.Round, "-"))
	case l.style != output.Text:
	case r.Outcome == mirror.Updated:
		l.s.printf("%s: received %s (%s)\n", r.Set, r.Round, units.Human(uint64(r.Bytes)))
	case r.Outcome == mirror.Idle:
		l.s.printf("%s: up to date\n", r.Set)
	case r.Outcome == mirror.Waiting:
		l.s.printf("%s: nothing to pull at this site\n", r.Set)
	}
}

// served prints one result of the service.
func (l *mirrorLog) served(r mirror.Result) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if r.Err != nil {
		r.Warnings = append(r.Warnings, r.Err.Error())
	}
	if r.Set != "" {
		delete(l.said, "") // both sites respond again
	}
	before, now := l.said[r.Set], map[string]time.Time{string(r.Outcome): {}}
	for _, text := range r.Warnings {
		if now[text] = before[text]; time.Since(now[text]) > mirrorRepeat {
			now[text] = time.Now()
			l.s.backupWarning(strings.TrimPrefix(r.Set+": "+text, ": "))
		}
	}
	l.said[r.Set] = now
	if _, same := before[string(r.Outcome)]; r.Set == "" || same && r.Outcome != mirror.Updated {
		return
	}
	if l.print(r); l.style == output.JSON {
		output.Value(l.s.out, rowOfMirror(r))
	}
	l.s.out.Flush()
}

// summarize prints the results of a single run, and returns its failures.
func (l *mirrorLog) summarize(results []mirror.Result, patterns []string) error {
	rows := []mirrorRow{}
	var failed []error
	for _, r := range results {
		for _, text := range slices.Compact(r.Warnings) {
			l.s.backupWarning(r.Set + ": " + text)
		}
		if r.Err != nil {
			failed = append(failed, fmt.Errorf("%s: %w", r.Set, r.Err))
		}
		l.print(r)
		rows = append(rows, rowOfMirror(r))
	}
	if l.style == output.JSON {
		output.Value(l.s.out, rows)
	}
	for _, p := range patterns {
		if !slices.ContainsFunc(results, func(r mirror.Result) bool { ok, _ := path.Match(p, r.Set); return ok }) {
			failed = append(failed, fmt.Errorf("no mirror set of these two sites matches '%s'", p))
		}
	}
	if len(results)+len(failed) == 0 {
		return errors.New("these two sites have no mirror set, or the token has no grant for one: `sheep vdi set NAME mirror=SET` makes one")
	}
	return inOneLine(failed)
}

// Site runs the packaged programs as users do, through the days of an operator that a seed draws,
// and lets the guests judge them. It needs root. docs/develop/site.md describes it.
//
//	go run ./tests/site -seed 7 -for 30m
//
// It imports nothing of the product. Its files, from the bottom up:
//
//	model/, machine/          what a guest may see; the guests' firmware and its serial line
//	hosts.go, drives.go       machines with a real systemd, and their hardware
//	packages.go, install.go   the cluster, its standby, and their services
//	guests.go, workload.go    the ways of attaching, and what runs in a guest
//	plan.go, day.go           what a seed draws, and how one day passes
//	steps.go, troubles.go     the two tables from which it draws
//	verdict.go, copies.go     what must hold after each day, and for backups and the mirror
//	alarms.go                 when errors, mails and alerts may come
//	levels.go                 memory, files and space
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"runtime"
	"strings"
	"syscall"
	"time"
)

type options struct {
	seed      uint64
	duration  time.Duration
	guests    int
	pgs       int
	pkg, from string
	only      []string
	keepGoing bool
}

func main() {
	var o options
	flag.Uint64Var(&o.seed, "seed", rand.Uint64N(1e9), "draws the site and its days; a new one by default")
	flag.DurationVar(&o.duration, "for", 30*time.Minute, "begin new days for so long")
	flag.IntVar(&o.guests, "guests", 20, "the number of guests")
	flag.IntVar(&o.pgs, "pgs", 0, "format by hand with so many placement groups; few need less processor time")
	flag.StringVar(&o.pkg, "package", "", "the package to test: a .deb, or a release from 0.11 on (default: this tree)")
	flag.StringVar(&o.from, "from", "last", "the package from which a third of the sites upgrade: a .deb, a release from 0.11 on, last, or none")
	flag.BoolVar(&o.keepGoing, "keep-going", false, "after a failure, start the guests again and continue")
	flag.Func("only", "draw only these steps and troubles, separated by commas", func(names string) error {
		o.only = strings.Split(names, ",")
		return checkNames(o.only)
	})
	flag.Parse()
	if flag.NArg() > 0 || o.guests < 1 {
		flag.Usage()
		os.Exit(64)
	}
	if err := run(o); err != nil {
		fmt.Fprintln(os.Stderr, "site:", err)
		os.Exit(1)
	}
}

func run(o options) error {
	if os.Geteuid() != 0 || runtime.GOARCH != "amd64" {
		return errors.New("this test needs root on amd64")
	}
	interrupt, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	s, err := newSite(interrupt, o)
	if err != nil {
		return err
	}
	together(s.live)
	s.close()
	switch {
	case interrupt.Err() != nil:
		return fmt.Errorf("seed %d was interrupted; its journals are in %s", o.seed, s.dir)
	case s.log.failed():
		s.log.summary()
		return fmt.Errorf("seed %d has failed; its commands and journals are in %s", o.seed, s.dir)
	}
	fmt.Printf("seed %d has passed: %v\n", o.seed, &s.tally)
	return os.RemoveAll(s.dir)
}

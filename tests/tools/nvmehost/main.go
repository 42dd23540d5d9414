// Nvmehost is an NVMe/TCP host for the end-to-end tests that need no guest. It connects to all
// exports that a portal lists for it, and then answers each line of its input with one line: "ok"
// and a number, or "error" and the cause.
//
//	nvmehost [-secrets 'HOST CONTROLLER'] [-first] HOSTNQN PORTAL
//
//	write N    fills the first block of every export with the byte N; the number is milliseconds
//	check N    reads it back
//	size       the number is the largest size of an export
//	churn      starts writing and verifying other blocks of every export
//	pause      the number is the longest that a request of churn has taken since the last pause, in ms
//	rest       ends churn, and reports its errors
//	disconnect shuts all paths down
package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sheepdog-go/sheepdog/internal/nvme"
	"github.com/sheepdog-go/sheepdog/internal/nvme/initiator"
)

const (
	blockBytes   = 4096
	objectBytes  = 4 << 20
	churnWorkers = 4
	timeout      = 2 * time.Minute // of a request
)

func main() {
	secrets := flag.String("secrets", "", "the host's and the controller's, as sheep nvme secret --raw prints them")
	first := flag.Bool("first", false, "connect to other portals only after the first write, so that PORTAL holds all exports")
	if flag.Parse(); flag.NArg() != 2 {
		fmt.Fprintln(os.Stderr, "usage: nvmehost [-secrets 'HOST CONTROLLER'] [-first] HOSTNQN PORTAL")
		os.Exit(64)
	}
	h, err := connect(flag.Arg(0), flag.Arg(1), *secrets, *first)
	if err != nil {
		fmt.Println("error", err)
		os.Exit(1)
	}
	fmt.Println("ok", len(h.disks))
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		word, arg, _ := strings.Cut(in.Text(), " ")
		value, _ := strconv.Atoi(arg)
		if n, err := h.do(word, byte(value)); err != nil {
			fmt.Println("error", strings.ReplaceAll(err.Error(), "\n", "; "))
		} else {
			fmt.Println("ok", n)
		}
	}
}

type host struct {
	disks     []*initiator.Disk
	openPaths func() // lets it connect to all portals

	churning *errgroup.Group
	rest     context.CancelFunc

	mu      sync.Mutex
	longest time.Duration
}

func connect(nqn, portal, secrets string, first bool) (h *host, err error) {
	open := make(chan struct{})
	h = &host{openPaths: sync.OnceFunc(func() { close(open) })}
	cfg := initiator.Config{Host: nqn, Reconnect: time.Second, Dial: func(ctx context.Context, addr string) (net.Conn, error) {
		if first && addr != portal {
			<-open
		}
		return new(net.Dialer).DialContext(ctx, "tcp", addr)
	}}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	paths, err := initiator.Discover(ctx, cfg, portal)
	if err != nil {
		return nil, err
	}
	if own, target, ok := strings.Cut(secrets, " "); ok {
		var other error
		cfg.HostSecret, err = nvme.ParseSecret(own)
		cfg.TargetSecret, other = nvme.ParseSecret(target)
		if err := errors.Join(err, other); err != nil {
			return nil, err
		}
	}
	addrs := map[string][]string{}
	for _, p := range paths {
		addrs[p.Subsystem] = append(addrs[p.Subsystem], p.Addr.String())
	}
	for subsystem, list := range addrs {
		cfg.Subsystem = subsystem
		h.disks = append(h.disks, initiator.Open(cfg, list...))
	}
	return h, nil
}

func (h *host) do(word string, value byte) (n int64, err error) {
	switch {
	case word == "write" || word == "check":
		began := time.Now()
		var all errgroup.Group
		for _, d := range h.disks {
			all.Go(func() error { return h.transfer(d, word == "write", 0, bytes.Repeat([]byte{value}, blockBytes)) })
		}
		err = all.Wait()
		h.openPaths()
		return time.Since(began).Milliseconds(), err
	case word == "size":
		for _, d := range h.disks {
			n = max(n, int64(d.Size()))
		}
	case word == "churn" && h.churning == nil:
		var until context.Context
		until, h.rest = context.WithCancel(context.Background())
		h.churning = new(errgroup.Group)
		for _, d := range h.disks {
			for worker := range uint64(churnWorkers) {
				h.churning.Go(func() error { return h.churn(until, d, (1+worker)*objectBytes) })
			}
		}
	case word == "disconnect":
		for _, d := range h.disks {
			d.Disconnect()
		}
	case word == "pause":
		h.mu.Lock()
		defer h.mu.Unlock()
		n, h.longest = h.longest.Milliseconds(), 0
	case word == "rest" && h.churning != nil:
		h.rest()
		err, h.churning = h.churning.Wait(), nil
	default:
		err = fmt.Errorf("unexpected command %q", word)
	}
	return n, err
}

// transfer writes a block, or checks that the disk has it.
func (h *host) transfer(d *initiator.Disk, write bool, off uint64, block []byte) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	defer func(began time.Time) {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.longest = max(h.longest, time.Since(began))
	}(time.Now())
	if write {
		return d.Write(ctx, block, off)
	}
	got := make([]byte, len(block))
	if err := d.Read(ctx, got, off); err != nil || bytes.Equal(got, block) {
		return err
	}
	return fmt.Errorf("the block at %d begins with %x, and %x was written", off, got[:8], block[:8])
}

// churn overwrites one block with rising numbers, and reads each back.
func (h *host) churn(until context.Context, d *initiator.Disk, off uint64) error {
	for n := uint64(1); ; n++ {
		block := bytes.Repeat(binary.BigEndian.AppendUint64(nil, n), blockBytes/8)
		if err := h.transfer(d, true, off, block); err != nil {
			return err
		}
		time.Sleep(10 * time.Millisecond)
		if err := h.transfer(d, false, off, block); err != nil || until.Err() != nil {
			return err
		}
	}
}

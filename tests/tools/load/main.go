// Load keeps requests under way over NBD or NVMe/TCP, so that the two can be compared with the same
// client. Writes have FUA. It prints how many requests were answered, and how many a second.
//
//	load [flags] nbd HOST:PORT EXPORT
//	load [flags] nvme HOST:PORT SUBSYSTEM
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/block"
	"github.com/sheepdog-go/sheepdog/internal/nvme/initiator"
)

var (
	write   = flag.Bool("write", false, "write instead of reading")
	size    = flag.Uint64("size", 4096, "bytes of a request; larger ones are sequential")
	depth   = flag.Int("depth", 1, "requests under way, up to 127")
	span    = flag.Uint64("span", 256<<20, "bytes of the disk to use")
	length  = flag.Duration("time", 2*time.Second, "how long to run")
	hostNQN = flag.String("host", "nqn.2026-01.test:load", "the NVMe host's name")
)

func main() {
	flag.Parse()
	if flag.NArg() != 3 || *depth < 1 || *depth > 127 || *size == 0 || *span < *size {
		flag.Usage()
		os.Exit(64)
	}
	device, err := open(flag.Arg(0), flag.Arg(1), flag.Arg(2))
	if err == nil {
		err = measure(device)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "load:", err)
		os.Exit(1)
	}
}

func open(protocol, addr, name string) (block.Device, error) {
	if protocol == "nbd" {
		return dialNBD(addr, name)
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	c, err := initiator.Connect(ctx, initiator.Config{Host: *hostNQN, Subsystem: name}, addr)
	if err != nil {
		return nil, err
	}
	for !c.Optimized() {
		if err := errors.Join(ctx.Err(), c.Err()); err != nil {
			return nil, fmt.Errorf("wait for the path to be Optimized: %w", err)
		}
		time.Sleep(10 * time.Millisecond)
	}
	return c.Device(), nil
}

// run is one measurement. Each answer submits the next request, in the connection's reader.
type run struct {
	device   block.Device
	stop     atomic.Bool
	sent     atomic.Uint64
	answered atomic.Uint64
	failed   atomic.Pointer[error]
	slots    sync.WaitGroup
}

type slot struct {
	block.Request
	run *run
}

func measure(device block.Device) error {
	r := &run{device: device}
	r.slots.Add(*depth)
	began := time.Now()
	for range *depth {
		s := &slot{run: r}
		s.Request = block.Request{Op: block.Read, Length: *size, Data: make([]byte, *size), From: s}
		if *write {
			s.Op, s.FUA = block.Write, true
			rand.NewChaCha8([32]byte{}).Read(s.Data)
		}
		s.submit()
	}
	device.Push()
	time.AfterFunc(*length, func() { r.stop.Store(true) })
	r.slots.Wait()
	if err := r.failed.Load(); err != nil {
		return *err
	}
	fmt.Printf("%d %.0f\n", r.answered.Load(), float64(r.answered.Load())/time.Since(began).Seconds())
	return nil
}

func (s *slot) submit() {
	n := rand.Uint64()
	if *size > 4096 {
		n = s.run.sent.Add(1)
	}
	s.Offset = n % (*span / *size) * *size
	s.run.device.Submit(&s.Request)
}

func (s *slot) Queue(err error) block.Flusher {
	s.run.answered.Add(1)
	if err != nil {
		failure := err
		s.run.failed.Store(&failure)
	}
	if err != nil || s.run.stop.Load() {
		s.run.slots.Done()
	} else {
		s.submit()
	}
	return nil
}

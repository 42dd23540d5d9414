package main

import (
	"context"
	"log/slog"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/membudget"
	"github.com/sheepdog-go/sheepdog/internal/wait"
	"github.com/sheepdog-go/sheepdog/nbd"
)

// A host runs one process for each disk, so each takes far less memory than a node may.
const (
	// retainBytes is client.Config.RetainBytesMax: writers wait at twice as much unflushed data.
	retainBytes = 16 << 20
	// connectionBytes bounds the payloads in flight on one NBD connection, and requestBytes those
	// on all. The ratio is that of package nbd, which lets a client reconnect while it still has a
	// sixteenth of the total in flight.
	connectionBytes = 16 << 20
	requestBytes    = 16 * connectionBytes
	// memoryBudget is what the garbage collector aims at, unless more is in use.
	memoryBudget = 96 << 20

	// An idle process looks so often whether it has grown by trimBytes since it last trimmed.
	trimEvery = 5 * time.Second
	trimBytes = 2 << 20
)

// bounded returns cfg with this program's bounds on requests.
func bounded(cfg nbd.Config) nbd.Config {
	cfg.MaxConnBytes, cfg.MaxBytes = connectionBytes, requestBytes
	return cfg
}

// limitMemory keeps garbage from doubling what the process needs.
func limitMemory() { membudget.Limit(memoryBudget, "", slog.New(slog.DiscardHandler)) }

// trimMemory returns the buffers of a burst to the system once the process is idle, until stop is
// called. The runtime would keep them for minutes, since an idle process collects no garbage.
func trimMemory(idle func() bool) (stop func()) {
	ctx, stop := context.WithCancel(context.Background())
	go func() {
		for least := uint64(0); wait.Sleep(ctx, trimEvery) == nil; {
			if held := heldBytes(); held < least+trimBytes {
				least = min(least, held)
			} else if idle() {
				runtime.GC() // pools give up their buffers in two steps
				debug.FreeOSMemory()
				least = heldBytes()
			}
		}
	}()
	return stop
}

// heldBytes is the memory that the runtime has from the system.
func heldBytes() uint64 {
	s := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	metrics.Read(s)
	return s[0].Value.Uint64() - s[1].Value.Uint64()
}

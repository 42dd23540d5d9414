package backup_test

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"log"

	"github.com/sheepdog-go/sheepdog/tests/example"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

// Write a snapshot to a backup stream, and restore the stream under another name.
func Example() {
	cluster := example.Start()
	defer cluster.Stop()
	c, maps := cluster.Connect() // see the example of package client
	defer maps.Close()
	defer c.Close()
	ctx := context.Background()
	cluster.Snapshot("demo", "monday")

	source, err := backup.Open(ctx, c, "demo", "monday", "")
	if err != nil {
		log.Fatal(err)
	}
	defer source.Close(ctx)
	var stream bytes.Buffer
	w, err := backup.NewWriter(&stream, source.Head)
	if err != nil {
		log.Fatal(err)
	}
	if err := source.Save(ctx, w, func(done, size uint64) {}); err != nil {
		log.Fatal(err)
	}

	target := backup.Target{Client: c, Propose: maps.Propose, Report: func(what string, done, size uint64) {}}
	head, err := target.Restore(ctx, "restored", bufio.NewReader(&stream))
	if err != nil {
		log.Fatal(err)
	}
	v, _, err := c.Lookup(ctx, "restored", "monday")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(head.Name(), "is now", v.Address())
	// Output: demo:monday is now restored:monday
}

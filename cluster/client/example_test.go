package client_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"log"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/example"
)

// Connect to a cluster, open a VDI, and submit requests. Package vdi has a blocking interface.
func Example() {
	cluster := example.Start()
	defer cluster.Stop()
	ctx, id := context.Background(), rand.Text()

	maps, err := client.Watch(ctx, client.WatchConfig{Nodes: []string{cluster.Addr}, Net: wire.TCP{}, ID: id})
	if err != nil {
		log.Fatal(err)
	}
	defer maps.Close()
	c, err := client.New(client.Config{Maps: maps, Net: wire.TCP{}, Propose: maps.Propose, Latest: maps.Latest, ID: id})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	disk, err := c.Open(ctx, "demo", "", client.OpenOptions{})
	if err != nil {
		log.Fatal(err)
	}
	defer disk.Close(ctx)

	do := func(op *client.Op) {
		done := make(chan error, 1)
		op.Done = func(op *client.Op, _ *wire.Batch) { done <- op.Err }
		var batch wire.Batch
		disk.Submit(op, &batch)
		batch.End() // sends the requests of the batch
		if err := <-done; err != nil {
			log.Fatal(err)
		}
	}
	do(&client.Op{Kind: wire.KindWrite, Off: 4096, Len: 5, Data: []byte("hello"), FUA: true})
	read := &client.Op{Kind: wire.KindRead, Off: 4096, Len: 5, Data: make([]byte, 5)}
	do(read)
	fmt.Printf("%d bytes: %s\n", disk.Size(), read.Data)
	// Output: 8388608 bytes: hello
}

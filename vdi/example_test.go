package vdi_test

import (
	"context"
	"fmt"
	"log"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/tests/example"
	"github.com/sheepdog-go/sheepdog/vdi"
)

// Use a VDI like a sparse file.
func Example() {
	cluster := example.Start()
	defer cluster.Stop()
	c, maps := cluster.Connect() // see the example of package client
	defer maps.Close()
	defer c.Close()

	ctx := context.Background()
	disk, err := c.Open(ctx, "demo", "", client.OpenOptions{})
	if err != nil {
		log.Fatal(err)
	}
	defer disk.Close(ctx)
	file := vdi.NewStream(ctx, disk)
	if _, err := file.WriteAt([]byte("hello"), 1<<20); err != nil {
		log.Fatal(err)
	}
	if err := file.Flush(); err != nil {
		log.Fatal(err)
	}

	err = file.EachData(func(off, n int64) error {
		text := make([]byte, 5)
		_, err := file.ReadAt(text, off)
		fmt.Printf("%d bytes at %d: %s\n", n, off, text)
		return err
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output: 4096 bytes at 1048576: hello
}

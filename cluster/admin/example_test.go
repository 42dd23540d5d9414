package admin_test

import (
	"context"
	"fmt"
	"log"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/tests/example"
)

// Poll a cluster's status, as a monitoring probe would.
func Example() {
	cluster := example.Start()
	defer cluster.Stop()

	client := admin.NewClient(cluster.Addr)
	defer client.Close()
	status, err := client.Status(context.Background())
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%s: %d of %d placement groups are healthy\n", status.Is, status.Health.Full, status.Health.Groups)
	// Output: running: 4 of 4 placement groups are healthy
}

package manage_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/tests/example"
)

// Run operations on a cluster, and tell their errors apart.
func Example() {
	cluster := example.Start()
	defer cluster.Stop()
	ctx := context.Background()

	client := manage.NewClient(cluster.Addr)
	defer client.Close()
	vdi, err := client.RenameVDI(ctx, manage.RenameRequest{Name: "demo", To: "web"})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(vdi.Name, vdi.Size)

	_, err = client.DrainNode(ctx, manage.NodeRequest{Node: "7"})
	fmt.Println(errors.Is(err, fs.ErrNotExist))
	// Output:
	// web 8388608
	// true
}

// Watch a long operation, and decline a destructive one.
func ExampleObserver() {
	cluster := example.Start()
	defer cluster.Stop()
	ctx := context.Background()

	client := manage.NewClient(cluster.Addr).Observed(manage.Observer{
		Progress: func(s manage.Step) { fmt.Printf("%s: %d of %d\n", s.What, s.Done, s.Total) },
		Confirm:  func(n manage.Notice) error { return manage.ErrUnconfirmed }, // n.Text has the consequences
	})
	defer client.Close()
	if _, err := client.AwaitRecovery(ctx, struct{}{}); err != nil {
		log.Fatal(err)
	}
	_, err := client.RemoveNode(ctx, manage.NodeRequest{Node: "0"})
	fmt.Println(err)
	// Output:
	// Healthy groups: 4 of 4
	// not confirmed
}

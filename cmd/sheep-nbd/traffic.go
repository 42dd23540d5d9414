package main

import (
	"context"
	"sync"

	"github.com/sheepdog-go/sheepdog/cluster/admin/traffic"
	"github.com/sheepdog-go/sheepdog/nbd"
	"github.com/sheepdog-go/sheepdog/vdi"
)

// countTraffic reports the observed requests to the cluster, for its metrics and its status page.
// stop sends the last report.
func (d *disks) countTraffic() (observe nbd.Observer, stop func()) {
	var counter traffic.Counter
	var wg sync.WaitGroup
	ctx, cancel := context.WithCancel(context.Background())
	wg.Go(func() { traffic.Send(ctx, &counter, d.client.Limited, d.vdi, d.client.Map, d.network.Dial) })
	return vdi.CountIn(&counter), func() { cancel(); wg.Wait() }
}

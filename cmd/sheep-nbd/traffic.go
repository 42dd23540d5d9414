package main

import (
	"context"
	"sync"

	"github.com/sheepdog-go/sheepdog/cluster/admin/traffic"
)

// sendTraffic reports the counted requests to the cluster, for its metrics and its status page.
// stop sends the last report.
func (d *disks) sendTraffic(counter *traffic.Counter) (stop func()) {
	var wg sync.WaitGroup
	ctx, cancel := context.WithCancel(context.Background())
	wg.Go(func() { traffic.Send(ctx, counter, d.client.Limited, d.vdi, d.client.Map, d.network.Dial) })
	return func() { cancel(); wg.Wait() }
}

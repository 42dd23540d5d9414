package admin

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
)

var (
	descClass    = prometheus.NewDesc("sheepdog_disk_class_info", "1 for the class of each drive.", []string{"path", "class"}, nil)
	descShortage = prometheus.NewDesc("sheepdog_copy_waiting_bytes", "Data that this node cannot copy, because drives have reached the fill limit.", nil, nil)
)

func placementMetrics(self *manage.Self, gauge func(*prometheus.Desc, float64, ...string)) {
	var waiting uint64
	for _, s := range self.Shortages {
		waiting += s.Bytes
	}
	gauge(descShortage, float64(waiting))
	for _, d := range self.Disks {
		if d.Class != "" {
			gauge(descClass, 1, d.Path, d.Class)
		}
	}
}

package state

import (
	"fmt"
	"strconv"
	"time"
)

// DiskLimits are how much the clients of a disk get, as its settings say. Zero means no limit.
type DiskLimits struct {
	IOPS      int64         // requests a second
	Bandwidth int64         // bytes a second that are read or written
	Burst     time.Duration // what was not used for so long may be used at once
}

// The least that is accepted: with less, a client's requests would wait for longer than the client.
const (
	iopsMin      = 10
	bandwidthMin = 1 << 20
	burstMin     = 100 * time.Millisecond
	burstMax     = 24 * time.Hour
)

// Limits are those of a working VDI. Snapshots have none. Map.LimitsOf adds a tenant's ceiling.
func (v *VDI) Limits() (l DiskLimits) {
	return limitsIn(func(key string) string { return v.Settings[key] })
}

func limitsIn(setting func(key string) string) (l DiskLimits) {
	if setting("iops") == "" && setting("bandwidth") == "" { // nodes ask for each request
		return DiskLimits{}
	}
	l.IOPS, _ = strconv.ParseInt(setting("iops"), 10, 64)
	l.Bandwidth, _ = strconv.ParseInt(setting("bandwidth"), 10, 64)
	l.Burst, _ = time.ParseDuration(setting("burst"))
	l.Burst = max(l.Burst, burstMin)
	return l
}

func parseIOPS(value string) (string, error) {
	n, ok := parseSize(value)
	if !ok || n < iopsMin || n > speedMax {
		return "", fmt.Errorf("iops: %.60q is not a number of requests a second, from %d on", value, iopsMin)
	}
	return strconv.FormatInt(n, 10), nil
}

func parseBandwidth(value string) (string, error) {
	n, ok := parseSize(value)
	if !ok || n < bandwidthMin || n > speedMax {
		return "", fmt.Errorf("bandwidth: %.60q is not a number of bytes a second like 100M, from 1M on", value)
	}
	return strconv.FormatInt(n, 10), nil
}

func parseBurst(value string) (string, error) {
	d, err := time.ParseDuration(value)
	if err != nil || d < burstMin || d > burstMax {
		return "", fmt.Errorf("burst: %.60q is not a time like 500ms, 10s or 5m, up to 24h", value)
	}
	return d.String(), nil
}

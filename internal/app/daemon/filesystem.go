package daemon

import (
	"fmt"
	"os"
	"strings"
)

// fileSystemID tells a file system from all others in the cluster; "" if it cannot. A device's
// number is unique within one running kernel.
func fileSystemID(device uint64) string {
	if device == 0 {
		return ""
	}
	kernel, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return ""
	}
	return fmt.Sprintf("%s/%d", strings.TrimSpace(string(kernel)), device)
}

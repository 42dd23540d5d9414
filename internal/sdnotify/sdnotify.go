// Package sdnotify reports the state of a service to systemd, as sd_notify(3) does.
package sdnotify

import (
	"net"
	"os"
)

// Send sends a state such as READY=1 to the service manager, if one is listening.
func Send(state string) {
	path := os.Getenv("NOTIFY_SOCKET")
	if path == "" {
		return
	}
	if path[0] == '@' { // the abstract namespace
		path = "\x00" + path[1:]
	}
	c, err := net.DialUnix("unixgram", nil, &net.UnixAddr{Name: path, Net: "unixgram"})
	if err != nil {
		return // nobody to tell
	}
	defer c.Close()
	c.Write([]byte(state))
}

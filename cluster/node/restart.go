package node

import "errors"

// ErrRestart is wrapped by Node.Err when the node has changed its directory in a way that takes
// effect only at a start. The caller stops the node and starts it again with the same Config.
var ErrRestart = errors.New("restarting the node")

package connlimit

import "fmt"

// Limits are the bounds of a Table.
type Limits struct {
	Clients      int    // connections of all users
	Handshakes   int    // connections of callers that are not known yet
	RequestBytes int64  // memory for the requests of all accounts
	Source       string // the setting that Clients follows from, for refusals
}

const (
	// connectionBytes covers the live heap and the stack of an idle HTTPS connection, which were
	// measured at 36 KiB. NBD with TLS also keeps its read buffer.
	connectionBytes = 40 << 10
	// memoryPart of the budget is for connections, and as much again for their requests.
	memoryPart          = 8
	defaultRequestBytes = 256 << 20

	// The stores keep a third of the limit on open files, up to storeFilesMax. Each of those may
	// take a second descriptor.
	storeFilesMax = 128 << 10
	// ownFiles, and a fifth of what the stores leave, are for journals, raft's log, and the
	// connections between nodes.
	ownFiles = 96

	handshakesMax = 1000
	// connectionsMin keeps a node with a tiny limit on open files usable.
	connectionsMin = 32
)

// For returns the limits of a process with a limit on open files and a memory budget in bytes. A
// budget of 0 bounds no connections.
func For(openFiles uint64, memory int64) Limits {
	files := int(min(openFiles, 1<<30))
	spare := files - 2*min(files/3, storeFilesMax)
	all := spare - spare/5 - ownFiles
	l := Limits{RequestBytes: defaultRequestBytes, Source: "limit on open files"}
	if memory > 0 {
		l.RequestBytes = memory / memoryPart
		if fit := memory / memoryPart / connectionBytes; fit < int64(all) {
			all, l.Source = int(fit), "--memory"
		}
	}
	l.Handshakes = max(min(all/5, handshakesMax), connectionsMin)
	l.Clients = max(all-l.Handshakes, connectionsMin)
	return l
}

// operatorReserve is how many of Clients only operators get.
func (l Limits) operatorReserve() int { return max(l.Clients/32, 4) }

// Limit names a bound that was reached. The values are those of a metric's label.
type Limit string

const (
	LimitUser       Limit = "user"       // the share of one user or address
	LimitNode       Limit = "node"       // Limits.Clients
	LimitHandshakes Limit = "handshakes" // Limits.Handshakes
	LimitMemory     Limit = "memory"     // one account's share of Limits.RequestBytes
)

// Refusal is the error for a connection or a request that would exceed a limit.
type Refusal struct {
	Limit Limit
	text  string
}

func (r *Refusal) Error() string { return r.text }

func refuse(limit Limit, format string, v ...any) *Refusal {
	return &Refusal{limit, fmt.Sprintf(format, v...)}
}

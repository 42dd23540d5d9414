package nvme

// Limits, for the tests in package nvme_test.
const (
	CommandTimeout     = commandTimeout
	HandshakeTimeout   = handshakeTimeout
	StrangersMax       = strangersMax
	HostControllersMax = hostControllersMax
	QueueEntries       = queueEntries
)

package manage

// Cause says why a node cannot be used although it runs.
type Cause struct {
	Kind string `json:"kind" enum:"clock,certificate,address,level,lease"`
	Text string `json:"text" description:"a clause that says what is wrong"`
	Next string `json:"next" description:"what to do about it"`
}

// The kinds of Cause.
const (
	WrongClock       = "clock"
	WrongCertificate = "certificate"
	WrongAddress     = "address"
	WrongLevel       = "level"
	LeaseExpires     = "lease"
)

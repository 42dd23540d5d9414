package manage

// Cause says why a node cannot be used although it runs.
type Cause struct {
	Kind string `json:"kind" description:"clock, certificate, address or level"`
	Text string `json:"text"`
	Next string `json:"next" description:"what to do about it"`
}

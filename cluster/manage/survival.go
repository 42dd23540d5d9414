package manage

import "github.com/sheepdog-go/sheepdog/cluster/state"

// Survival says which single losses guests would not notice, as voters and copies are now.
type Survival struct {
	Drive      bool        `json:"drive"`
	Node       bool        `json:"node"`
	Zone       bool        `json:"zone" description:"without zones, each node is a zone"`
	Text       string      `json:"text" description:"continues 'Survives the loss of: '"`
	Exceptions []Exception `json:"exceptions,omitempty"`
}

// Exception is a loss that would stop guests.
type Exception struct {
	Nodes []state.NodeID `json:"nodes,omitempty" description:"each of them alone"`
	Zone  string         `json:"zone,omitempty"`
	Text  string         `json:"text"`
	Next  string         `json:"next" description:"the remedy"`
}

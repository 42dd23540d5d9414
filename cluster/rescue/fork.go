package rescue

import "time"

// Fork says that a node has changes which another node's history contradicts. This happens when a
// majority of the voters was restored from old images (docs/design/lineage.md).
type Fork struct {
	Addr    string    `json:"addr" description:"of the forked node"`
	Other   string    `json:"other" description:"the address of a node with the other history"`
	Since   time.Time `json:"since,omitzero" description:"the other history has changes from this time"`
	Changed time.Time `json:"changed,omitzero" description:"the last change of this node's cluster map"`
}

package archive

// Choosy lets a test's wrapper of a Cluster keep its choice of parents.
type Choosy = choosy

// ScrubDue lets a test spread files over runs without making them.
var ScrubDue = scrubDue

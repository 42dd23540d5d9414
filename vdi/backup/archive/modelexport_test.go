package archive

// Choosy lets a test's wrapper of a Cluster keep its choice of parents.
type Choosy = choosy

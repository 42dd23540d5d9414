package vdi

// Backend was comparable in the first release. apidiff compares only with the last one.
var _ map[Backend]bool

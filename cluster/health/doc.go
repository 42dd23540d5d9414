// Package health is the cluster's account of itself. It turns facts into findings, their summary,
// survival, space and the health of each VDI. The status, the page, the metrics and every question
// before a risky step are views of it, and make no judgments of their own.
//
//	cluster map ──┐              ┌─▶ findings ─▶ remedies
//	              ├─▶ [Assess] ──┼─▶ survival and space
//	nodes' reports┘      ▲       └─▶ the health of each VDI
//	                     │
//	       [Try] applies operations to a copy of the facts
//
// Facts are values, and words come last: no code searches or cuts a finding's text.
//
// The package is pure: it has no clock and does no I/O. Its rules are in
// docs/design/health.md.
package health

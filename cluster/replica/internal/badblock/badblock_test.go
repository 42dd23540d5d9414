package badblock

import (
	"strings"
	"testing"
)

// columns has a letter for each value of a field of Case.
var columns = [...]string{
	"rec",   // Request: read, extents, change
	"ny",    // Lost
	"moka",  // Tried: members, object, kept, around
	"+fsx?", // Result: repaired, fetched, no space, no copy, unknown
	"ny",    // Awaited
	"ny",    // Missing
	"nao",   // Older: none, awaited, overdue
	"ny",    // Serves
	"ny",    // Leased
	"ny",    // DriveFailed
}

// table has one row for each case, and a repair goes first. A cell lists the values that match, and
// "." is any.
var table = []struct {
	cells string
	want  Verdict
}{
	// request, lost, tried, result, awaited, missing, older, serves, leased, drive failed
	{"c  y m   x    n . .  . . .", ReplaceObject},
	{".  n mo  x    . . .  . . .", FromKept},
	{"r  . mok s    . . .  . . .", ReadAround},
	{".  . .   +    . . .  . . .", Retry},

	// The rows below are for the cases in which no repair is left.
	{".  . .   fsx? . . .  n . .", Redirect},
	{".  . .   fsx? . . .  y n .", Postpone},
	{".  . .   f    . . .  y y .", Answer},
	{".  . .   sx?  . . .  y y y", FailDrive},
	{".  . .   s    . . .  y y n", FailNoSpace},
	{".  . .   ?    . . .  y y n", Wait},
	{"r  n .   x    . y .  y y n", WaitAndPause},
	{"r  y .   x    . y .  y y n", Wait},
	{"ec . .   x    . y .  y y n", Wait},
	{".  . .   x    y n .  y y n", Wait},
	{".  . .   x    n n a  y y n", WaitForOlder},
	{".  . .   x    n n no y y n", FailBad},
}

type values [len(columns)]int

func (v values) asCase() Case {
	return Case{Request: Request(v[0]), Lost: v[1] == 1, Tried: Verdict(v[2]), Result: Result(v[3]), Awaited: v[4] == 1,
		Missing: v[5] == 1, Older: Older(v[6]), Serves: v[7] == 1, Leased: v[8] == 1, DriveFailed: v[9] == 1}
}

func (v values) match(cells string) bool {
	for i, cell := range strings.Fields(cells) {
		if cell != "." && strings.IndexByte(cell, columns[i][v[i]]) < 0 {
			return false
		}
	}
	return true
}

// next counts up, and reports false after the last case.
func (v *values) next() bool {
	for i := range v {
		if v[i] = (v[i] + 1) % len(columns[i]); v[i] != 0 {
			return true
		}
	}
	return false
}

func TestEveryCase(t *testing.T) {
	var v values
	for more := true; more; more = v.next() {
		var want []Verdict
		for _, row := range table {
			hasRepair := len(want) > 0 && want[0].IsRepair()
			if v.match(row.cells) && (row.want.IsRepair() || !hasRepair) {
				want = append(want, row.want)
			}
		}
		c := v.asCase()
		got := Decide(c)
		if len(want) != 1 || got != want[0] {
			t.Fatalf("%+v: got verdict %d, and the table has %v", c, got, want)
		}
		if got.IsRepair() && got <= c.Tried {
			t.Fatalf("%+v: repair %d is tried again", c, got)
		}
	}
}

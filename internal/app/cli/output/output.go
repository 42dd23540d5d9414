// Package output prints what commands have to say, in the three ways that every listing command
// knows: a table for people, raw lines for scripts (fields by single spaces, sizes in bytes, times
// in Unix seconds) and JSON. All three escape control characters.
package output

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/rivo/uniseg"

	"github.com/sheepdog-go/sheepdog/internal/plain"
)

// Style is one of the three ways.
type Style int

const (
	Text Style = iota
	Raw
	JSON
)

// Column is one column of a table. The width grows with what is in it, so columns never drift.
type Column struct {
	Title string
	Width int  // at least
	Right bool // aligned to the right
	Gap   int  // spaces before it; 0: two
	// Optional leaves the column out if all its cells are empty.
	Optional bool
}

// Right is a column of at least this width that is aligned to the right.
func Right(title string, width int) Column { return Column{Title: title, Width: width, Right: true} }

// Width is how many cells of a terminal a text takes: 日 and most emoji take two, accents none.
func Width(text string) int { return uniseg.StringWidth(text) }

// Table gathers rows and prints them under a heading.
type Table struct {
	columns []Column
	rows    [][]string
	records [][]any
}

// NewTable returns a table of these columns.
func NewTable(columns ...Column) *Table { return &Table{columns: columns} }

// Row adds a row: one cell for each column.
func (t *Table) Row(cells ...string) { t.rows = append(t.rows, cells) }

// Record adds the raw form of a row.
func (t *Table) Record(fields ...any) { t.records = append(t.records, fields) }

// Print prints what the style asks for: the table, its records, or v as JSON.
func (t *Table) Print(w io.Writer, st Style, v any) error {
	switch st {
	case JSON:
		return Value(w, v)
	case Raw:
		for _, fields := range t.records {
			Fields(w, fields...) // the program reports a failed write when it flushes w
		}
		return nil
	}
	return t.Write(w)
}

// Write prints heading and rows, without spaces at the ends of lines.
func (t *Table) Write(w io.Writer) error { return t.WriteRows(w, slices.Values(t.rows)) }

// WriteRows is Write for rows that are too many to keep. The rows that Row has added are not
// printed: they are the samples that decide the widths.
func (t *Table) WriteRows(w io.Writer, rows iter.Seq[[]string]) error {
	widths := make([]int, len(t.columns))
	head := make([]string, len(t.columns))
	for i, c := range t.columns {
		head[i] = c.Title
	}
	for _, row := range t.rows {
		for i, cell := range row {
			widths[i] = max(widths[i], Width(plain.Text(cell)))
		}
	}
	for i, c := range t.columns {
		if widths[i] > 0 || !c.Optional {
			widths[i] = max(widths[i], c.Width, Width(c.Title))
		}
	}
	if _, err := fmt.Fprintln(w, t.line(head, widths)); err != nil {
		return err
	}
	for row := range rows {
		if _, err := fmt.Fprintln(w, t.line(row, widths)); err != nil {
			return err
		}
	}
	return nil
}

func (t *Table) line(row []string, widths []int) string {
	var b strings.Builder
	for i, cell := range row {
		c := t.columns[i]
		if c.Optional && widths[i] == 0 {
			continue
		}
		if i > 0 {
			gap := c.Gap
			if gap == 0 {
				gap = 2
			}
			b.WriteString(strings.Repeat(" ", gap))
		}
		cell = plain.Text(cell)
		pad := strings.Repeat(" ", max(0, widths[i]-Width(cell)))
		if c.Right {
			b.WriteString(pad + cell)
		} else {
			b.WriteString(cell + pad)
		}
	}
	return strings.TrimRight(b.String(), " ")
}

// Fields prints one raw record. A space inside a field is written \040, an empty field -, so that
// the number of fields never changes.
func Fields(w io.Writer, fields ...any) error {
	words := make([]string, len(fields))
	for i, f := range fields {
		words[i] = cmp.Or(Field(f), "-")
	}
	_, err := fmt.Fprintln(w, strings.Join(words, " "))
	return err
}

// Field is one field of a --raw line: times as Unix seconds, spaces and their like escaped.
func Field(f any) string {
	if t, ok := f.(time.Time); ok {
		f = t.Unix()
	}
	return plain.Replace(rawEscape.Replace(fmt.Sprint(f)), func(char string) (octal string) {
		for _, b := range []byte(char) {
			octal += fmt.Sprintf(`\%03o`, b)
		}
		return octal
	})
}

var rawEscape = strings.NewReplacer(`\`, `\134`, " ", `\040`)

// List prints what Value prints for a slice, and keeps only one element at a time.
func List[T any](w io.Writer, list iter.Seq[T]) error {
	before, end := "[", "[]"
	for v := range list {
		b, err := json.MarshalIndent(v, "  ", "  ")
		if err != nil {
			return err
		}
		if _, err := fmt.Fprintf(w, "%s\n  %s", before, plain.Lines(b)); err != nil {
			return err
		}
		before, end = ",", "\n]"
	}
	_, err := fmt.Fprintln(w, end)
	return err
}

// Value prints v as indented JSON.
func Value(w io.Writer, v any) error {
	b, err := json.MarshalIndent(v, "", "  ")
	if err == nil {
		_, err = fmt.Fprintln(w, plain.Lines(b))
	}
	return err
}

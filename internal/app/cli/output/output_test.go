package output

import (
	"bytes"
	"slices"
	"testing"
	"time"
)

func TestTable(t *testing.T) {
	table := NewTable(Column{Title: "Id", Width: 4, Right: true}, Column{Title: "Host:Port", Width: 21, Gap: 3}, Column{Title: "V-Nodes", Right: true},
		Column{Title: "Zone"})
	table.Row("0", "192.168.1.100:7000", "64", "")
	table.Row("1", "a-very-long-name.example:7000", "128", "rack-ü")
	var b bytes.Buffer
	if err := table.Write(&b); err != nil {
		t.Fatal(err)
	}
	want := "" +
		"  Id   Host:Port                      V-Nodes  Zone\n" +
		"   0   192.168.1.100:7000                  64\n" +
		"   1   a-very-long-name.example:7000      128  rack-ü\n"
	if b.String() != want {
		t.Errorf("got\n%swant\n%s", b.String(), want)
	}
}

func TestFields(t *testing.T) {
	var b bytes.Buffer
	Fields(&b, "=", "my disk", 1<<30, "", time.Unix(1795335924, 5), `a\b`)
	if want := "= my\\040disk 1073741824 - 1795335924 a\\134b\n"; b.String() != want {
		t.Errorf("got %q, want %q", b.String(), want)
	}
}

func TestWideCharacters(t *testing.T) {
	for name, pad := range map[string]string{"日本語": "", "🐑🐑": "  ", "👩\u200d🌾": "    ", "e\u0301": "     "} {
		table := NewTable(Column{Title: "Volume"}, Column{Title: "Id"})
		table.Row(name, "1")
		var b bytes.Buffer
		table.Write(&b)
		if want := "Volume  Id\n" + name + pad + "  1\n"; b.String() != want {
			t.Errorf("got\n%swant\n%s", b.String(), want)
		}
	}
}

func TestListPrintsWhatValueDoes(t *testing.T) {
	all := []map[string][]int{{"<a>": {1, 2}}, {"b": nil}}
	for n := range len(all) + 1 {
		var got, want bytes.Buffer
		Value(&want, all[:n])
		if err := List(&got, slices.Values(all[:n])); err != nil || got.String() != want.String() {
			t.Errorf("got %q, %v; want %q", &got, err, &want)
		}
	}
}

package daemon

import (
	"testing"

	"github.com/sheepdog-go/sheepdog/objstore"
)

func TestPartsOfTheMemoryBudget(t *testing.T) {
	type parts struct{ nbd, nvme, port, backlog, clients int64 } // sizes in MiB
	for _, c := range []struct {
		budget, tables int64
		want           parts
	}{
		{256, 64, parts{65, 32, 32, 8, 656}},
		{4096, 1024, parts{1024, 512, 512, 128, 12107}},
		{16384, 7936, parts{1024, 512, 512, 128, 51428}},
	} {
		o := Options{MemoryBytes: c.budget << 20}
		o.divideMemory()
		limits := connectionLimits(1<<20, o.MemoryBytes)
		got := parts{o.NBDBytesMax >> 20, o.nvmeBytesMax >> 20, limits.RequestBytes >> 20, o.Node.BacklogBytesMax >> 20, int64(limits.Clients)}
		if got != c.want {
			t.Errorf("%d MiB: got %+v, want %+v", c.budget, got, c.want)
		}
		if *o.Node.Store.Memory != *objstore.NewMemory(c.tables << 20) {
			t.Errorf("%d MiB: the stores do not get %d MiB", c.budget, c.tables)
		}
	}
}

// The planning page gives this rule.
func TestFiveGBHoldTheTablesOfAFurtherTB(t *testing.T) {
	for budget := int64(ampleBytes); budget <= 1<<50; budget *= 2 {
		if more := tableBytes(budget+5e9) - tableBytes(budget); more < 2.6e9 {
			t.Errorf("5 GB beyond %d give the tables %d bytes", budget, more)
		}
	}
}

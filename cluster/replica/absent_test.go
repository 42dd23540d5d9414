package replica_test

import (
	"bytes"
	"errors"
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// absences take the copy on a away, and return what brings it back.
var absences = map[string]func(p *pair) (end func()){
	"it stops":        func(p *pair) func() { p.a.Stop(); return p.a.Start },
	"it is killed":    func(p *pair) func() { p.a.Kill(); return p.a.Start },
	"it loses power":  func(p *pair) func() { p.a.CutPower(); return p.a.Start },
	"its drive fails": (*pair).outage,
	"its drive fails, and a takeover follows": func(p *pair) func() {
		end := p.outage()
		p.b.Kill()
		p.b.Start()
		return end
	},
	"its drive fails, and it restarts": func(p *pair) func() {
		end := p.outage()
		p.Pass(10 * time.Second)
		p.a.Kill()
		p.a.Start()
		return end
	},
}

// outage has the only data drive of a fail.
func (p *pair) outage() (end func()) {
	trouble := world.NewTrouble(world.Outage, p.a.Dirs()[1])
	p.a.Disturb(trouble.Call)
	p.a.Node().Stores()[0].SetMeta("probe", []byte("fails"))
	return trouble.End
}

// withStrictPair has a pair whose writes need both copies. a has only one data drive.
func withStrictPair(t *testing.T, aLeads bool, f func(t *testing.T, p *pair)) {
	withPair(t, world.Options{MinCopies: 2}, aLeads, func(t *testing.T, p *pair) {
		if err := p.a.Admin().RemoveDisk(p.Ctx, p.a.Dirs()[0]); err != nil {
			t.Fatal(err)
		}
		p.Until(time.Minute, "one drive is left", func() bool { return len(p.a.Node().Stores()) == 1 })
		p.complete()
		f(t, p)
	})
}

// reading begins a read of the first block. Its result arrives on the channel.
func (p *pair) reading() <-chan error {
	result := make(chan error, 1)
	go func() {
		got := fill(0)
		_, err := p.disk.ReadAt(got, 0)
		if err == nil && !bytes.Equal(got, twin(1)) {
			err = errors.New("wrong data")
		}
		result <- err
	}()
	return result
}

// While writes wait for a missing copy, a read of a bad block waits for it too.
func TestR34ReadWaitsForAMissingCopy(t *testing.T) {
	for name, begin := range absences {
		for _, aLeads := range []bool{false, true} {
			for _, tables := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s/it leads %v/tables %v", name, aLeads, tables), func(t *testing.T) {
					withStrictPair(t, aLeads, func(t *testing.T, p *pair) {
						end := begin(p)
						p.Pass(10 * time.Second)
						if tables {
							p.b.Stop()
							p.spoilTables(p.b)
							p.b.Start()
						} else {
							p.spoil(twin(1))(p.b)
						}
						read := p.reading()
						p.Pass(time.Minute)
						end()
						p.Until(10*time.Minute, "the read is answered", func() bool { return len(read) > 0 })
						if err := <-read; err != nil {
							t.Fatalf("the read failed: %v", err)
						}
						p.put(9, fill(9))
						scrubbing(p.World, "1T") // a may have served the read from its own copy
						p.Pass(time.Minute)
						p.Whole()
					})
				})
			}
		}
	}
}

// The decision that lets writes continue without the missing copy also ends the wait of reads.
func TestR34ReadFailsWhenTheMissingCopyIsNotAwaited(t *testing.T) {
	for name, begin := range absences {
		t.Run(name, func(t *testing.T) {
			withStrictPair(t, false, func(t *testing.T, p *pair) {
				end := begin(p)
				p.Pass(10 * time.Second)
				p.spoil(twin(1))(p.b)
				read := p.reading()
				p.Pass(time.Minute)
				p.holds(1, twin(2))
				if len(read) > 0 {
					t.Fatalf("the read did not wait: %v", <-read)
				}
				p.Propose(&state.Command{Set: &state.Set{Key: "min-copies", Value: "1"}})
				p.Until(time.Minute, "the read is answered", func() bool { return len(read) > 0 })
				if err := <-read; !errors.Is(err, syscall.EIO) {
					t.Errorf("the read returned %v; want EIO", err)
				}
				end()
			})
		})
	}
}

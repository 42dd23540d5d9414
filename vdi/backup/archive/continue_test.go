package archive_test

import (
	"context"
	"crypto/rand"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
)

// An interrupted run to a second cluster is continued, whether it sends a first backup or changes.
func TestRunToClusterContinues(t *testing.T) {
	sites(t, 0, func(a, b *site) {
		const objects, each = 8, 64 << 10
		a.w.Create("vm", objects*client.ObjectSize)
		for range 2 {
			word := rand.Text()[:16]
			d, data := a.w.Machine(0).Disk("vm"), make([]byte, each)
			for i := range int64(objects) {
				rand.Read(data)
				copy(data, word)
				if _, err := d.WriteAt(data, i*client.ObjectSize); err != nil {
					t.Fatal(err)
				}
			}
			d.Close()
			a.interruptedTo(b, "vm", 6)
			done, err := a.tryTo(b.asTarget(a), "vm")
			if err != nil || done.Bytes > 3*each {
				t.Fatalf("the next run: %+v, %v", done, err)
			}
			for i := range int64(objects) {
				if got := b.read("vm", i*client.ObjectSize); got != word {
					t.Errorf("object %d holds %q, not %q", i, got, word)
				}
			}
		}
	})
}

// interruptedTo makes a slow run that is interrupted at an object.
func (s *site) interruptedTo(to *site, name string, object uint64) {
	ctx, cancel := context.WithCancel(s.w.Ctx)
	defer cancel()
	run := s.newRun(to.asTarget(s))
	run.Report = func(_ string, done, _ uint64) {
		if time.Sleep(11 * time.Second); done == object*client.ObjectSize {
			cancel()
		}
	}
	var err error
	run.Disks(ctx, []string{name}, func(_ string, save func() (*archive.Done, error)) { _, err = save() })
	if err == nil {
		s.Fatal("the interrupted run succeeded")
	}
}

func TestTransferOfADeletedVDIIsSwept(t *testing.T) {
	sites(t, 0, func(a, b *site) {
		a.create("vm", "A")
		a.write("vm", client.ObjectSize, "B")
		a.create("other", "C")
		a.interruptedTo(b, "vm", 1)
		for _, want := range []bool{true, false} {
			a.runTo(b.asTarget(a), "other")
			if kept := b.m().Working(state.RestoringName("vm")) != nil; kept != want {
				t.Fatalf("the broken transfer is kept: %t", kept)
			}
			if want {
				a.remove("vm")
			}
		}
	})
}

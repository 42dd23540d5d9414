package vhost

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/internal/block"
	"github.com/sheepdog-go/sheepdog/internal/vhost/internal/proto"
	"github.com/sheepdog-go/sheepdog/internal/vhost/vhosttest"
)

func TestReadsWhatWasWritten(t *testing.T) {
	r := started(t)
	const n = partBytes + 4096 + 512 // two parts
	from, data := r.buffer(n, 0)
	to, got := r.buffer(n, 0xee)
	rand.NewChaCha8([32]byte{}).Read(data)
	r.do(proto.TypeWrite, 512, from, n)
	if a := r.do(proto.TypeRead, 512, to, n); a.Written != n+1 || !bytes.Equal(got, data) {
		t.Errorf("read %d bytes, equal: %v", a.Written, bytes.Equal(got, data))
	}
	if r.do(proto.TypeGetID, 0, to, 20); string(got[:20]) != "a name of more than " {
		t.Errorf("serial %q", got[:20])
	}
}

func TestRequestsReachTheDevice(t *testing.T) {
	for _, c := range []struct {
		kind, flags uint32
		without     uint64
		want        block.Request
	}{
		{proto.TypeDiscard, 0, 0, block.Request{Op: block.Trim, Offset: 1024, Length: 4096}},
		{proto.TypeWriteZeroes, 0, 0, block.Request{Op: block.Zero, Offset: 1024, Length: 4096, NoHole: true}},
		{proto.TypeWriteZeroes, proto.RangeUnmap, 0, block.Request{Op: block.Zero, Offset: 1024, Length: 4096}},
		{proto.TypeWriteZeroes, proto.RangeUnmap, proto.FeatureFlush, block.Request{Op: block.Zero, Offset: 1024, Length: 4096, FUA: true}},
		{proto.TypeFlush, 0, proto.FeatureEventIndex, block.Request{Op: block.Flush}},
	} {
		r := newRig(t, Config{})
		r.Without = c.without
		r.start()
		r.disk.manual.Store(true)
		at, b := r.buffer(16, 0)
		copy(b, proto.Words(2, 8|uint64(c.flags)<<32))
		r.add(0, c.kind, 0, at, 16)
		got, want := r.submitted(), c.want
		if got.Op != want.Op || got.Offset != want.Offset || got.Length != want.Length || got.NoHole != want.NoHole || got.FUA != want.FUA {
			t.Errorf("type %d: got %+v, want %+v", c.kind, got, want)
		}
		r.disk.do(got)
		r.answered(0, proto.StatusOK)
	}
}

func TestBadRequestsAreRefused(t *testing.T) {
	r := newRig(t, Config{ReadOnly: true})
	r.start()
	r.disk.manual.Store(true)
	at, _ := r.buffer(4096, 1)
	for _, c := range []struct {
		kind   uint32
		offset uint64
		length uint32
		status uint8
	}{
		{proto.TypeRead, diskBytes - 512, 1024, proto.StatusIOError},
		{proto.TypeRead, 1<<64 - 512, 1024, proto.StatusIOError},
		{proto.TypeRead, 0, 100, proto.StatusIOError},
		{proto.TypeRead, 0, 0, proto.StatusOK},
		{proto.TypeWrite, 0, 512, proto.StatusIOError},
		{proto.TypeDiscard, 0, 32, proto.StatusUnsupported},
		{proto.TypeWriteZeroes, 0, 16, proto.StatusUnsupported},
		{99, 0, 0, proto.StatusUnsupported},
	} {
		r.add(0, c.kind, c.offset, at, c.length)
		r.answered(0, c.status)
	}
	if r.Features&proto.FeatureReadOnly == 0 || len(r.disk.pending) > 0 {
		t.Errorf("features %#x, and %d requests at the disk", r.Features, len(r.disk.pending))
	}
}

// The indexes of the rings wrap, and neither a kick nor an interrupt is lost.
func TestQueuesUnderLoad(t *testing.T) {
	r := started(t)
	var wg sync.WaitGroup
	for _, q := range r.Queues {
		at := r.Alloc(512)
		wg.Go(func() {
			for left := 70_000; left > 0; {
				n := 1 + rand.N(vhosttest.Slots)
				for slot := range n {
					q.Add(slot, proto.TypeWrite, 0, at, 512)
					q.Kick()
				}
				for left -= n; n > 0; n-- {
					if a, err := q.Wait(patience); err != nil || a.Status != proto.StatusOK {
						t.Errorf("answer %+v, %v", a, err)
						return
					}
				}
			}
		})
	}
	wg.Wait()
}

func TestMemoryOfRequestsIsBounded(t *testing.T) {
	r := started(t)
	r.disk.manual.Store(true)
	at, fit := r.Alloc(partBytes), heldMax/partBytes
	for slot := range fit + 1 {
		r.add(slot, proto.TypeRead, 0, at, partBytes)
	}
	var held []*block.Request
	for range fit {
		held = append(held, r.submitted())
	}
	r.quiet()
	for _, req := range held {
		req.From.Queue(errors.New("failed")).Flush()
	}
	r.disk.do(r.submitted())
}

func TestResizeIsReported(t *testing.T) {
	t.Parallel()
	r := started(t)
	if size, err := r.Size(); size != diskBytes || err != nil {
		t.Fatalf("size %d, %v", size, err)
	}
	r.disk.size.Store(2 * diskBytes)
	r.Channel.SetDeadline(time.Now().Add(patience))
	if m, err := proto.Read(r.Channel); err != nil || m.Kind != proto.ConfigChange {
		t.Fatalf("message %+v, %v", m, err)
	}
	if size, err := r.Size(); size != 2*diskBytes || err != nil {
		t.Fatalf("size %d, %v", size, err)
	}
	r.do(proto.TypeRead, diskBytes, r.Alloc(512), 512)
}

func TestBusyDiskRefusesANewGuestAndHoldsARunningOne(t *testing.T) {
	t.Parallel()
	r := newRig(t, Config{})
	r.disk.refuse.Store(true)
	must(t, r.Connect(r.path))
	if _, err := r.Size(); err != vhosttest.ErrRefused {
		t.Fatalf("size: %v", err)
	}
	r.start()
	if _, err := r.Stop(1); err != nil { // it needs no disk
		t.Fatal(err)
	}
	r.add(0, proto.TypeFlush, 0, 0, 0)
	r.quiet()
	r.disk.refuse.Store(false)
	r.answered(0, proto.StatusOK)
}

func TestSecondGuestWaitsForTheFirst(t *testing.T) {
	r := started(t)
	r.do(proto.TypeFlush, 0, 0, 0)
	first := r.Guest
	r.Guest = r.newGuest()
	r.q = r.Queues[0]
	r.start()
	r.add(0, proto.TypeFlush, 0, 0, 0)
	r.quiet()
	first.Disconnect()
	r.answered(0, proto.StatusOK)
}

func TestShutdownAnswersWhatWasTaken(t *testing.T) {
	r := started(t)
	r.disk.manual.Store(true)
	r.add(0, proto.TypeRead, 0, r.Alloc(512), 512)
	req := r.submitted()
	time.AfterFunc(moment, func() { r.disk.do(req) })
	r.shutdown()
	r.answered(0, proto.StatusOK)
	r.disk.manual.Store(false)
	r.add(1, proto.TypeFlush, 0, 0, 0)
	r.listen(Config{})
	r.start()
	r.answered(1, proto.StatusOK)
}

// A batch ends after pushBytes, even if none of its requests goes to the device.
func TestRequestsAnsweredAtOnceNeedNoSecondKick(t *testing.T) {
	r := started(t)
	r.do(proto.TypeGetID, 0, r.Alloc(512), proto.IDBytes)
	r.call(proto.GetVringBase, proto.Words(0))

	// A larger ring offers that request again and again.
	const offered = pushBytes/block.RequestCost + 1
	avail, used := r.Alloc(4096), r.Alloc(3*4096)
	le.PutUint16(r.Memory[avail+2:], offered)
	kick, err := unix.Eventfd(0, unix.EFD_CLOEXEC)
	must(t, err)
	defer unix.Close(kick)
	r.call(proto.SetVringNum, proto.Words(ringSizeMax<<32))
	r.call(proto.SetVringAddr, proto.Words(0, vhosttest.HostBase+r.q.Desc, vhosttest.HostBase+used, vhosttest.HostBase+avail, used))
	r.call(proto.SetVringKick, proto.Words(0), kick)
	r.q.Used = used
	for end := time.Now().Add(patience); r.q.UsedIndex() != offered; time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("%d of %d requests are answered", r.q.UsedIndex(), offered)
		}
	}
}

// Another server may have left the flag VIRTQ_USED_F_NO_NOTIFY in the ring.
func TestKicksAreTurnedOn(t *testing.T) {
	r := newRig(t, Config{})
	r.Memory[r.q.Used] = 1
	r.start()
	if r.do(proto.TypeFlush, 0, 0, 0); r.Memory[r.q.Used] != 0 {
		t.Error("the guest is still told not to kick")
	}
}

// QEMU stops the rings that it has just restarted if the guest resets the device.
func TestStopWaitsForInheritedRequests(t *testing.T) {
	t.Parallel()
	r := started(t)
	r.disk.manual.Store(true)
	r.add(0, proto.TypeRead, 0, r.Alloc(512), 512)
	old := r.submitted()
	r.Disconnect()
	for !old.Gone.Load() {
		time.Sleep(time.Millisecond)
	}
	r.start()
	stopped := make(chan error, 1)
	go func() {
		_, err := r.Stop(0)
		stopped <- err
	}()
	if r.quiet(); len(stopped) > 0 {
		t.Fatal("the queue has stopped with a request unanswered")
	}
	r.disk.manual.Store(false)
	r.disk.do(old)
	must(t, <-stopped)
	r.answered(0, proto.StatusOK)
}

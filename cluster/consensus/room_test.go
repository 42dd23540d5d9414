package consensus

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/sheepdog-go/sheepdog/cluster/consensus/medium"
)

// Something fills the leader's file system: another node leads. When there is room again the node
// has what was decided, and no part of it ended.
func TestScenario29LeaderWithoutRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newTrio(t)
		defer x.close()
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		defer cancel()
		x.mem[0].SetFull(true)
		if _, err := x.cons[1].Propose(ctx, setting(1)); err != nil {
			t.Fatal(err)
		}
		if r := x.cons[0].Room(); !r.Full || r.Waiting == 0 {
			t.Errorf("the node without room says %+v", r)
		}
		x.mem[0].SetFull(false)
		x.until(10*time.Second, "it has what was decided", func() bool { return x.cons[0].Map().Index == x.cons[1].Map().Index })
		if r := x.cons[0].Room(); r.Full || r.Waiting != 0 {
			t.Errorf("with room again it says %+v", r)
		}
	})
}

// All file systems are full: nothing is decided, nobody gives up, and it goes on when there is
// room.
func TestScenario29NobodyHasRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newTrio(t)
		defer x.close()
		for _, m := range x.mem {
			m.SetFull(true)
		}
		ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
		defer cancel()
		if _, err := x.cons[1].Propose(ctx, setting(1)); err == nil {
			t.Fatal("decided without a log")
		}
		for _, m := range x.mem {
			m.SetFull(false)
		}
		ctx, cancel = context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		if _, err := x.cons[2].Propose(ctx, setting(2)); err != nil {
			t.Fatal(err)
		}
	})
}

// A node whose writes wait for room can be stopped. Its raft is told neither of an error, which it
// would panic over, nor of a vote that is on the disk.
func TestCloseWithoutRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newTrio(t)
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		for i, c := range x.cons { // all know who votes
			if _, err := c.Propose(ctx, setting(i)); err != nil {
				t.Fatal(err)
			}
		}
		for _, m := range x.mem {
			m.SetFull(true)
		}
		x.net.Kill("n0")
		x.cons[0].Close()
		x.until(10*time.Second, "an election waits for room", func() bool { return x.cons[1].Room().Waiting > 0 || x.cons[2].Room().Waiting > 0 })
		start := time.Now()
		x.close()
		if d := time.Since(start) - helloDeadline; d > time.Second {
			t.Errorf("to stop took %s", d)
		}
	})
}

// What was proposed while the log waits for room lies in raft's queue when the leader is stopped.
// Nobody waits for it for ever.
func TestCloseWithProposalsInTheQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newTrio(t)
		x.mem[0].SetFull(true)
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		go x.cons[0].ProposeHere(ctx, setting(0))
		x.until(time.Second, "the log waits", func() bool { return x.cons[0].Room().Waiting > 0 })
		for i := range 5 {
			go x.cons[0].ProposeHere(ctx, setting(i+1))
		}
		time.Sleep(100 * time.Millisecond)
		x.close() // the test fails if a goroutine is left
	})
}

// The log's file has its room before it needs it.
func TestReserve(t *testing.T) {
	d := &directory{path: t.TempDir()}
	if err := d.Open(false); err != nil {
		t.Fatal(err)
	}
	path, b := d.file(LogName), newStore(d, medium.Content{})
	defer b.close()
	size := func() int64 {
		var st syscall.Stat_t
		if err := syscall.Stat(path, &st); err != nil {
			t.Fatal(err)
		}
		return st.Blocks * 512
	}
	if err := fillReserve(b, d); err != nil {
		t.Fatal(err)
	}
	was := size()
	index := uint64(0)
	appendLogs := func(n int) {
		var list []*raft.Log
		for range n {
			index++
			list = append(list, &raft.Log{Index: index, Term: 1, Data: make([]byte, 1000)})
		}
		if err := b.StoreLogs(list); err != nil {
			t.Fatal(err)
		}
	}
	for range 10 {
		appendLogs(30)
	}
	if now := size(); now != was {
		t.Errorf("300 entries took %d bytes of the file system", now-was)
	}
	for range 20 {
		appendLogs(250)
	}
	if s := d.db.Stats(); (s.FreePageN+s.PendingPageN)*os.Getpagesize() >= reserveBytes/2 {
		t.Fatalf("%d pages are free after %d entries", s.FreePageN+s.PendingPageN, index)
	}
	if err := fillReserve(b, d); err != nil {
		t.Fatal(err)
	}
	if s := d.db.Stats(); (s.FreePageN+s.PendingPageN)*os.Getpagesize() < reserveBytes {
		t.Errorf("the reserve was not filled up: %d pages", s.FreePageN+s.PendingPageN)
	}
}

// TestFullFileSystem has bbolt itself meet a full file system: the write can be tried again, and
// the next process has what was written before and after.
func TestFullFileSystem(t *testing.T) {
	dir := t.TempDir()
	mount := func(flags uintptr, size string) error {
		return syscall.Mount("tmpfs", dir, "tmpfs", flags, "size="+size)
	}
	if err := mount(0, "1m"); errors.Is(err, syscall.EPERM) || errors.Is(err, syscall.EACCES) {
		t.Skip("needs to mount a file system")
	} else if err != nil {
		t.Fatal(err)
	}
	defer syscall.Unmount(dir, syscall.MNT_DETACH)
	open := func() *store {
		d := &directory{path: dir}
		c, _, _ := d.Load()
		if err := d.Open(false); err != nil {
			t.Fatal(err)
		}
		return newStore(d, c)
	}
	b := open()
	entry := func(i uint64) *raft.Log {
		return &raft.Log{Index: i, Term: 1, Data: bytes.Repeat([]byte{byte(i)}, 20_000)}
	}
	n := uint64(1)
	var err error
	for ; err == nil && n < 1000; n++ {
		err = b.StoreLog(entry(n))
	}
	if n--; !noRoom(err) {
		t.Fatalf("entry %d: %v", n, err)
	}
	if err := mount(syscall.MS_REMOUNT, "64m"); err != nil {
		t.Fatal(err)
	}
	if err := b.StoreLog(entry(n)); err != nil {
		t.Fatalf("with room: %v", err)
	}
	b.close()
	b = open()
	defer b.close()
	for i := uint64(1); i <= n; i++ {
		var l raft.Log
		if err := b.GetLog(i, &l); err != nil || !bytes.Equal(l.Data, entry(i).Data) {
			t.Fatalf("entry %d of %d: %v", i, n, err)
		}
	}
}

// Raft leaves the directory of a snapshot behind that it could not begin or finish.
func TestSnapshotWithoutRoomLeavesNothing(t *testing.T) {
	d := &directory{path: t.TempDir()}
	leave := func() {
		if err := os.MkdirAll(d.snapshotPath("1-5-1"+unfinished, ""), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	empty := func(when string) {
		if list, _ := os.ReadDir(d.file(snapshotsDir)); len(list) != 0 {
			t.Errorf("%s, %v is left", when, list)
		}
	}
	leave()
	if err := d.Open(false); err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	empty("after a start")
	leave()
	if _, err := d.CreateSnapshot(raft.SnapshotMeta{Version: 0}, nil); err == nil {
		t.Error("a snapshot of version 0 was begun")
	}
	empty("after a failure")
}

func TestNoRoom(t *testing.T) {
	for _, c := range []struct {
		err  error
		want bool
	}{
		{nil, false},
		{&fs.PathError{Op: "write", Path: "log.db", Err: syscall.ENOSPC}, true},
		{&fs.PathError{Op: "write", Path: "log.db", Err: syscall.EDQUOT}, true},
		// bbolt's words
		{errors.New("file resize error: truncate log.db: no space left on device"), true},
		{syscall.ENOSPC, false}, // its sync failed
		{&fs.PathError{Op: "write", Path: "log.db", Err: syscall.EIO}, false},
	} {
		if got := noRoom(c.err); got != c.want {
			t.Errorf("noRoom(%v) = %v", c.err, got)
		}
	}
}

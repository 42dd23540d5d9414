package consensus

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"github.com/sheepdog-go/sheepdog/cluster/consensus/medium"
	"github.com/sheepdog-go/sheepdog/cluster/consensus/memlog"
	"github.com/sheepdog-go/sheepdog/cluster/memnet"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/tier"
)

func ok(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func entries(from, to uint64) (list []*raft.Log) {
	for i := from; i <= to; i++ {
		list = append(list, &raft.Log{Index: i, Term: 2, Data: fmt.Appendf(nil, "command %d", i), AppendedAt: time.Unix(1e9, 5)})
	}
	return list
}

// sampleLog returns a log file with a branch page and three leaves, and what it holds.
func sampleLog(t testing.TB) ([]byte, medium.Content) {
	d := &directory{path: t.TempDir()}
	ok(t, d.Open(false))
	s := newStore(d, medium.Content{Values: map[string][]byte{}})
	ok(t, s.SetUint64(currentTerm, 2), s.StoreLogs(entries(1, 60)), s.SetUint64([]byte(medium.VoteTermKey), 2),
		s.Set([]byte(medium.CandidateKey), []byte("u@n:7000")))
	s.close()
	return must(os.ReadFile(d.file(LogName))), *s.now.Load()
}

func verified(b []byte) (c medium.Content, sealed bool, err error) {
	c, tx, err := parseLog(bytes.NewReader(b), int64(len(b)))
	if err == nil {
		sealed, err = c.Verify(tx)
	}
	return c, sealed, err
}

func sameContent(a, b medium.Content) bool {
	return slices.EqualFunc(a.Entries, b.Entries, func(x, y *raft.Log) bool {
		return x.Index == y.Index && x.Term == y.Term && x.Type == y.Type && bytes.Equal(x.Data, y.Data)
	}) && !slices.ContainsFunc(medium.VoteKeys, func(k string) bool { return !bytes.Equal(a.Values[k], b.Values[k]) })
}

// Every flip is either detected or changes nothing that raft reads. All bits of the pages' headers
// and of the meta pages are tried, and one bit of every other byte.
func TestNoBitFlipInTheLogGoesUnnoticed(t *testing.T) {
	tier.Slow(t)
	b, want := sampleLog(t)
	f := must(openBoltFile(bytes.NewReader(b), int64(len(b))))
	ok(t, f.each(func(string, []byte, []byte) error { return nil }))
	f.seen[0], f.seen[1] = true, true
	detected, harmless := 0, 0
	for page := range f.seen {
		used := bytes.TrimRight(b[page*f.pageSize:][:f.pageSize], "\x00")
		for i := range used {
			for bit := range 8 {
				if i >= 2*pageHead+metaSize && page != f.root && bit != i%8 {
					continue
				}
				used[i] ^= 1 << bit
				switch got, _, err := verified(b); {
				case errors.Is(err, ErrDamaged):
					detected++
				case err == nil && sameContent(got, want):
					harmless++
				default:
					t.Errorf("bit %d of byte %d of page %d: %d entries, values %q, %v", bit, i, page, len(got.Entries), got.Values, err)
				}
				used[i] ^= 1 << bit
			}
		}
	}
	if t.Logf("%d flips detected, %d harmless", detected, harmless); len(f.seen) < 6 || detected < 5*harmless {
		t.Errorf("%d pages were tried", len(f.seen))
	}
}

func TestLogThatIsCutOffIsDamaged(t *testing.T) {
	b, _ := sampleLog(t)
	for _, size := range []int{0, 100, os.Getpagesize(), 3 * os.Getpagesize()} {
		if _, _, err := verified(b[:size]); !errors.Is(err, ErrDamaged) {
			t.Errorf("%d bytes: %v", size, err)
		}
	}
}

// Older programs use raft-boltdb. Each program reads what the other wrote, in any order.
func TestOlderProgramsShareTheLog(t *testing.T) {
	d := &directory{path: t.TempDir()}
	older := func(f func(b *raftboltdb.BoltStore)) {
		b := must(raftboltdb.New(raftboltdb.Options{Path: d.file(LogName), BoltOptions: boltOptions()}))
		defer b.Close()
		f(b)
	}
	newer := func(entries int, term uint64, sealed bool) *store {
		t.Helper()
		c, is, err := loadVerified(d)
		if err != nil || is != sealed || len(c.Entries) != entries || c.Number(medium.TermKey) != term {
			t.Fatalf("%d entries, term %d, sealed %v: %v", len(c.Entries), c.Number(medium.TermKey), is, err)
		}
		ok(t, d.Open(false))
		return newStore(d, c)
	}
	older(func(b *raftboltdb.BoltStore) { ok(t, b.SetUint64(currentTerm, 2), b.StoreLogs(entries(1, 300))) })
	s := newer(300, 2, false)
	ok(t, s.StoreLogs(entries(301, 400)), s.DeleteRange(1, 100), s.SetUint64(currentTerm, 3))
	s.close()
	newer(300, 3, true).close()
	older(func(b *raftboltdb.BoltStore) {
		var got raft.Log
		ok(t, b.GetLog(350, &got))
		want := medium.WithChecksum(entries(350, 350)[0])
		if !got.AppendedAt.Equal(want.AppendedAt) || !bytes.Equal(got.Data, want.Data) || medium.CheckEntry(&got) != nil ||
			must(b.GetUint64(currentTerm)) != 3 || must(b.FirstIndex()) != 101 {
			t.Errorf("the older program reads %+v", got)
		}
		ok(t, b.DeleteRange(391, 400), b.StoreLogs(entries(391, 410)), b.SetUint64(currentTerm, 4))
	})
	// The seal is outdated now, but the entries that this program wrote keep their checksums.
	b := must(os.ReadFile(d.file(LogName)))
	if _, _, err := verified(bytes.ReplaceAll(b, []byte("command 350"), []byte("command 351"))); !errors.Is(err, ErrDamaged) {
		t.Errorf("a changed entry: %v", err)
	}
	s = newer(310, 4, false)
	ok(t, s.reseal())
	s.close()
	b = must(os.ReadFile(d.file(LogName)))
	if _, _, err := verified(bytes.ReplaceAll(b, []byte("command 405"), []byte("command 406"))); !errors.Is(err, ErrDamaged) {
		t.Errorf("a changed entry of the older program, after a start of this one: %v", err)
	}
}

// The parser is stricter than bbolt. It must accept every file that an older program can leave.
func TestIntactLogsAreAccepted(t *testing.T) {
	tier.Slow(t)
	d, rng := &directory{path: t.TempDir()}, rand.New(rand.NewPCG(1, 1))
	b := must(raftboltdb.New(raftboltdb.Options{Path: d.file(LogName), BoltOptions: boltOptions(), NoSync: true}))
	defer b.Close()
	ok(t, b.SetUint64(currentTerm, 2))
	first, last := uint64(1), uint64(0)
	for step := range 200 {
		switch n := rng.Uint64N(last - first + 2); rng.IntN(12) {
		case 0:
			ok(t, b.DeleteRange(first, first+n-1))
			first += n
		case 1:
			ok(t, b.DeleteRange(last-n+1, last))
			last -= n
		case 2:
			ok(t, b.Set([]byte(medium.ReserveKey), make([]byte, rng.IntN(2)<<16)))
		default:
			list := entries(last+1, last+1+rng.Uint64N(64))
			for _, e := range list {
				e.Data = make([]byte, rng.IntN(1<<rng.IntN(15)))
			}
			ok(t, b.StoreLogs(list))
			last += uint64(len(list))
		}
		if c, _, err := loadVerified(d); err != nil || uint64(len(c.Entries)) != last+1-first {
			t.Fatalf("step %d: %d entries for %d to %d: %v", step, len(c.Entries), first, last, err)
		}
	}
}

// lone opens the raft of a cluster of one node in dir.
func lone(t *testing.T, dir string, member bool) (*Consensus, error) {
	host := memnet.New().Host("n")
	c, err := Open(Config{UUID: "u", Addr: "n:7000", Cluster: func() string { return "c" }, Dir: dir, Member: member, Alone: true,
		Listen: must(host.Listen("n:7000")), Net: host, Level: func() int { return 1 },
		Prepare: func(uint64, *state.Command) error { return nil }, Begin: func(*Consensus, uint64) {},
		Lead:  func(ctx context.Context, _ *Consensus, _ uint64) { <-ctx.Done() },
		Fatal: func(err error) { t.Error(err) }, Logger: slog.New(slog.DiscardHandler)})
	return c, err
}

// withSnapshot returns a running node whose log needs its snapshot.
func withSnapshot(t *testing.T, dir string) *Consensus {
	c := must(lone(t, dir, false))
	ok(t, c.Bootstrap())
	for i := range 8 {
		must(c.Propose(t.Context(), setting(i+1)))
		if i == 5 {
			ok(t, c.raft.Snapshot().Error(), c.logs.DeleteRange(1, 4))
		}
	}
	return c
}

func snapshotFile(t *testing.T, dir, name string) string {
	t.Helper()
	list, _ := filepath.Glob(filepath.Join(dir, snapshotsDir, "*", name))
	if len(list) != 1 {
		t.Fatalf("snapshots: %v", list)
	}
	return list[0]
}

func spoil(t *testing.T, name, from, to string) {
	t.Helper()
	b := must(os.ReadFile(name))
	if !bytes.Contains(b, []byte(from)) {
		t.Fatalf("%s has no %q", name, from)
	}
	f := must(os.OpenFile(name, os.O_WRONLY, 0)) // bbolt has it mapped, so it must not be truncated
	defer f.Close()
	must(f.Write(bytes.ReplaceAll(b, []byte(from), []byte(to))))
}

func tree(dir string) map[string][]byte {
	files := map[string][]byte{}
	filepath.WalkDir(dir, func(name string, _ fs.DirEntry, _ error) error {
		files[name], _ = os.ReadFile(name)
		return nil
	})
	return files
}

var damages = map[string]func(t *testing.T, dir string){
	"entry":          func(t *testing.T, dir string) { spoil(t, filepath.Join(dir, LogName), `"set"`, `"sit"`) },
	"vote":           func(t *testing.T, dir string) { spoil(t, filepath.Join(dir, LogName), "u@n:7000", "u@n:7001") },
	"log removed":    func(t *testing.T, dir string) { ok(t, os.Remove(filepath.Join(dir, LogName))) },
	"snapshot's map": func(t *testing.T, dir string) { spoil(t, snapshotFile(t, dir, dataName), "index", "indey") },
	"snapshot's voter": func(t *testing.T, dir string) {
		spoil(t, snapshotFile(t, dir, metaName), `"Suffrage":0`, `"Suffrage":1`)
	},
	"snapshot removed": func(t *testing.T, dir string) { ok(t, os.RemoveAll(filepath.Dir(snapshotFile(t, dir, metaName)))) },
}

func TestDamageIsRefusedAndNothingIsChanged(t *testing.T) {
	for name, damage := range damages {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := t.TempDir()
				withSnapshot(t, dir).Close()
				damage(t, dir)
				before := tree(dir)
				if _, err := Read(dir); !errors.Is(err, ErrDamaged) && !errors.Is(err, fs.ErrNotExist) {
					t.Errorf("read: %v", err)
				}
				if _, err := lone(t, dir, true); !errors.Is(err, ErrOnlyCopy) {
					t.Errorf("open: %v", err)
				}
				if !reflect.DeepEqual(tree(dir), before) {
					t.Error("the directory was changed")
				}
			})
		})
	}
}

func TestScrubWritesFilesAgain(t *testing.T) {
	for name, damage := range damages {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := t.TempDir()
				c := withSnapshot(t, dir)
				defer c.Close()
				damage(t, dir)
				for _, want := range []int{1, 0} {
					if found, err := c.Scrub(); len(found) != want || err != nil {
						t.Fatalf("the scrub finds %v, want %d: %v", found, want, err)
					}
				}
				must(c.Propose(t.Context(), setting(20)))
				if _, err := Read(dir); err == nil {
					t.Error("a running node's log was read")
				}
				c.Close()
				st, err := Read(dir)
				ok(t, err)
				if !bytes.Equal(must(state.EncodeMap(st.Map)), must(state.EncodeMap(c.Map()))) ||
					st.Index != c.raft.LastIndex() || st.Term != c.Term() || len(st.Servers) != 1 {
					t.Errorf("stored is %+v", st)
				}
			})
		})
	}
}

// An older program reads a snapshot that has a checksum, and the next start gives one to its own.
func TestOlderProgramsShareSnapshots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		withSnapshot(t, dir).Close()
		files := must(raft.NewFileSnapshotStore(dir, 1, bytes.NewBuffer(nil)))
		meta, r, err := files.Open(must(files.List())[0].ID)
		ok(t, err)
		time.Sleep(time.Second)
		_, trans := raft.NewInmemTransport("")
		sink := must(files.Create(1, meta.Index, meta.Term, meta.Configuration, meta.ConfigurationIndex, trans))
		ok(t, snapshot{must(state.ReadMap(r))}.Persist(sink), r.Close())
		must(lone(t, dir, true)).Close()
		damages["snapshot's voter"](t, dir)
		if _, err := Read(dir); !errors.Is(err, ErrDamaged) {
			t.Errorf("read: %v", err)
		}
	})
}

// An entry that goes bad in the leader's memory does not reach another node's log.
func TestFollowerRefusesADamagedEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newTrio(t)
		defer x.close()
		must(x.cons[1].Propose(t.Context(), setting(1)))
		last := x.cons[1].raft.LastIndex()
		e := medium.WithChecksum(&raft.Log{Index: last + 1, Term: x.cons[0].Term(), Data: []byte("vm2")})
		e.Data[2] = '3'
		err := x.cons[0].trans.AppendEntries("u1", serverAddress("u1", "n1:7000"), &raft.AppendEntriesRequest{RPCHeader: rpcHeader,
			Term: e.Term, PrevLogEntry: last, PrevLogTerm: e.Term, Entries: []*raft.Log{e}}, new(raft.AppendEntriesResponse))
		if err == nil || x.cons[1].raft.LastIndex() != last {
			t.Errorf("the entry was taken: %v", err)
		}
	})
}

// The beginning of the log names the founder as the only voter. With only that, it must not elect
// itself.
func TestPartialLogElectsNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newTrio(t)
		defer x.close()
		first, m, host := new(raft.Log), memlog.New(), x.net.Host("again")
		ok(t, x.cons[0].logs.GetLog(1, first))
		m.Lose()
		mux := wire.NewMux(must(host.Listen("again:7000")))
		defer mux.Close()
		listener := mux.Listen(wire.PrefaceRaft)
		go mux.Serve()
		c := must(Open(Config{UUID: "u0", Addr: "again:7000", Cluster: func() string { return "c" }, Memory: m, Member: true,
			Listen: listener, Net: host, Level: func() int { return 1 }, Others: func() []Peer { return nil },
			Fatal: func(err error) { t.Error(err) }, Logger: slog.New(slog.DiscardHandler)}))
		defer c.Close()
		c.fetch.set(func() { c.fetch.marker = 100 })
		time.Sleep(time.Second)
		send := func(committed uint64) error {
			return x.cons[0].trans.AppendEntries("", serverAddress("u0", "again:7000"), &raft.AppendEntriesRequest{RPCHeader: rpcHeader,
				Term: 2, Entries: []*raft.Log{first}, LeaderCommitIndex: committed}, new(raft.AppendEntriesResponse))
		}
		if send(99) == nil {
			t.Error("it takes entries from a leader that has not committed the marker")
		}
		ok(t, send(100))
		c.Campaign()
		time.Sleep(time.Minute)
		if len(c.Voters()) != 1 || c.raft.State() != raft.Follower || c.Term() != 2 {
			t.Errorf("with voters %v it is %s in term %d", c.Voters(), c.raft.State(), c.Term())
		}
	})
}

func FuzzLogFile(f *testing.F) {
	b, _ := sampleLog(f)
	f.Add(uint(0), []byte{})
	f.Add(uint(3*os.Getpagesize()+10), []byte{0xff, 0xff, 0xff, 0xff})
	f.Fuzz(func(t *testing.T, at uint, patch []byte) {
		b := bytes.Clone(b)
		copy(b[at%uint(len(b)):], patch)
		if _, _, err := verified(b); err != nil && !errors.Is(err, ErrDamaged) {
			t.Error(err)
		}
	})
}

func FuzzSnapshotMeta(f *testing.F) {
	f.Add(must(medium.EncodeSnapshotMeta(medium.SnapshotMeta{SnapshotMeta: raft.SnapshotMeta{Version: 1, ID: "2-5-1", Term: 2, Index: 5}})))
	f.Add([]byte(`{"Version":1,"ID":"2-5-1","Term":2,"Index":5}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		if m, err := parseSnapshotMeta("2-5-1", b); err == nil && (m.Term != 2 || m.Index != 5) {
			t.Errorf("%+v", m)
		}
	})
}

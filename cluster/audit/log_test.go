package audit

import (
	"bytes"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/metafile"
)

// In virtual time no wait for the disk runs out, however busy the machine is.

func open(t *testing.T, dir string) *Log {
	l := Open(Config{Dir: dir, Node: "10.0.0.1:7000", FileBytes: 4096, Logger: slog.New(slog.DiscardHandler)})
	t.Cleanup(l.Close)
	return l
}

func expect(t *testing.T, l *Log, f Filter, want string) {
	t.Helper()
	if list, damage := l.Read(f); damage != nil || actions(list) != want {
		t.Errorf("%+v picks %s (%v), want %s", f, actions(list), damage, want)
	}
}

func actions(list []Entry) string {
	var names []string
	for _, e := range list {
		names = append(names, e.Action)
	}
	return strings.Join(names, " ")
}

func TestFilters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := open(t, t.TempDir())
		for _, e := range []Entry{
			{Kind: Refusal, User: "bob", Action: "a"},
			{Kind: Opened, User: "ann", Action: "b", VDIs: []string{"web:monday"}},
			{Kind: Change, User: "ann", Action: "c", VDIs: []string{"db", "web2"}, Operator: true},
		} {
			time.Sleep(time.Second)
			l.Record(e)
		}
		for f, want := range map[Filter]string{{}: "a b c", {User: "ann"}: "b c", {VDI: "web"}: "b", {VDI: "web*"}: "b c", {Kind: Refusal}: "a",
			{Limit: 2}: "b c", {Since: time.Now()}: "c"} {
			expect(t, l, f, want)
		}
	})
}

func TestAFloodPushesOutNoChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		l := open(t, dir)
		l.Record(Entry{Kind: Change, User: "root", Action: "deleteVDI", Operator: true})
		l.Record(Entry{Kind: Opened, User: "first", Action: "openRead"})
		var wg sync.WaitGroup
		for i := range 3 * refusalsMax {
			wg.Go(func() { l.Record(Entry{Kind: Refusal, Action: fmt.Sprint(i)}) })
		}
		wg.Wait()
		time.Sleep(2 * window)
		if last, _ := l.Read(Filter{Limit: 1}); !strings.HasPrefix(last[0].Error, "2000 further") {
			t.Errorf("the last entry is %+v", last)
		}
		expect(t, l, Filter{User: "first"}, "openRead")
		for range 20 {
			l.Record(Entry{Kind: Change, Detail: strings.Repeat("x", 1<<20)})
		}
		expect(t, l, Filter{User: "first"}, "")
		expect(t, l, Filter{User: "root"}, "deleteVDI")
		if info, err := os.Stat(filepath.Join(dir, usesFile+metafile.Older)); err != nil || info.Size() > 5000 {
			t.Errorf("the older file: %v, %v", info, err)
		}
	})
}

func TestAnEntryThatNoFileTakesIsLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		l := Open(Config{Dir: filepath.Join(os.DevNull, "audit"), Logger: slog.New(slog.NewTextHandler(&log, nil))})
		l.Record(Entry{Kind: Change, Action: "deleteVDI"})
		if l.Close(); !strings.Contains(log.String(), "deleteVDI") {
			t.Errorf("the log has %q", &log)
		}
	})
}

// Whatever a crash has left in a file, the next entry can be read.
func FuzzAfterACrash(f *testing.F) {
	f.Add([]byte(`{"action":"a"}` + "\n" + `{"action":"cut sh`))
	f.Add(make([]byte, 100))
	f.Fuzz(func(t *testing.T, left []byte) {
		synctest.Test(t, func(t *testing.T) {
			dir := t.TempDir()
			if err := os.WriteFile(filepath.Join(dir, usesFile), left, 0o600); err != nil {
				t.Fatal(err)
			}
			open(t, dir).Record(Entry{Kind: Opened, User: dir, Action: "two\nlines"})
			if list, _ := open(t, dir).Read(Filter{User: dir}); actions(list) != "two\nlines" {
				t.Errorf("the log has %+v", list)
			}
		})
	})
}

func TestRefusalsThatDifferAreAllRecorded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := open(t, t.TempDir())
		for _, e := range []Entry{{}, {Detail: "role=administrator"}, {VDIs: []string{"db"}}, {Token: "2"}, {}} {
			e.Kind, e.User, e.Action = Refusal, "op", "setUser"
			l.Record(e)
		}
		time.Sleep(2 * window)
		expect(t, l, Filter{User: "op"}, "setUser setUser setUser setUser more")
		if last, _ := l.Read(Filter{Limit: 1}); last[0].Detail != "setUser" || !strings.HasSuffix(last[0].Error, "1 repeated, 0 over the limit") {
			t.Errorf("the summary is %+v", last)
		}
	})
}

func TestAFloodHidesNoOtherUsersRefusal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := open(t, t.TempDir())
		for i := range 2 * windowMax {
			l.Record(Entry{Kind: Refusal, User: "nobody", Action: "open", VDIs: []string{fmt.Sprint(i)}})
		}
		l.Record(Entry{Kind: Refusal, User: "op", Action: "setUser"})
		l.sync()
		expect(t, l, Filter{User: "op"}, "setUser")
	})
}

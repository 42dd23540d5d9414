package main

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/access"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/backup/flow"
)

// interrupter is a user who presses Ctrl-C after the first message.
type interrupter struct {
	first  chan string
	cancel func()
}

func (i interrupter) Write(b []byte) (int, error) {
	select {
	case i.first <- string(b):
	default:
	}
	i.cancel()
	return len(b), nil
}

// TestBackupRunSaysWhyItWaits: the node answers nothing but its condition.
func TestBackupRunSaysWhyItWaits(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/v1/condition" {
			panic(http.ErrAbortHandler)
		}
		json.NewEncoder(w).Encode(manage.Told{Is: manage.TooFewCopies, Text: "waiting: too few copies", Next: "start a node"})
	}))
	defer node.Close()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	user := interrupter{make(chan string, 1), cancel}
	run(ctx, []string{"sheep", "backup", "run", "-a", strings.TrimPrefix(node.URL, "http://"), t.TempDir()}, nil, io.Discard, user)
	close(user.first)
	if got := <-user.first; got != "Waiting: too few copies. Next step: start a node\n" {
		t.Errorf("the first message is %q", got)
	}
}

func TestCommentNamesNoNewArchive(t *testing.T) {
	empty := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet {
			t.Errorf("%s %s", r.Method, r.URL)
		}
		io.WriteString(w, "<ListVersionsResult><IsTruncated>false</IsTruncated></ListVersionsResult>")
	}))
	defer empty.Close()
	for name, value := range map[string]string{"HOME": t.TempDir(), "AWS_ENDPOINT_URL_S3": empty.URL, "AWS_REGION": "here",
		"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret"} {
		t.Setenv(name, value)
	}
	var said strings.Builder
	line := []string{"sheep", "backup", "run", "-a", empty.Listener.Addr().String(), "s3://backups/sheep # offsite"}
	if code := run(t.Context(), line, nil, io.Discard, &said); code != exitUsage || !strings.Contains(said.String(), commentAdvice) {
		t.Errorf("exit code %d: %s", code, &said)
	}
}

// simulateHosts keeps the names of a world's hosts from the name server, and lets the test replace
// commandNetwork.
func simulateHosts(t *testing.T) {
	network, choose := commandNetwork, chooseNode
	t.Cleanup(func() { commandNetwork, chooseNode = network, choose })
	chooseNode = func(_ context.Context, addrs []string) (string, error) { return addrs[0], nil }
}

// TestStuckBackupRunEnds: the reads of one run get no answer. It must not keep the archive from the
// next run.
func TestStuckBackupRunEnds(t *testing.T) {
	var stuck atomic.Bool
	loseReads := func(m *world.Message) world.Fate {
		if m.Kind == wire.KindRead && stuck.Load() {
			return world.Lost
		}
		return world.Arrives
	}
	archive := t.TempDir()
	simulateHosts(t)
	world.Run(t, world.Options{Nodes: 1, Groups: 1, Intercept: loseReads}, func(t *testing.T, w *world.World) {
		commandNetwork = func(*access.Token) wire.Network { return w.Network("operator") }
		w.Create("db", 4<<20)
		d := w.Machine(0).Disk("db")
		if _, err := d.WriteAt([]byte("precious"), 0); err != nil || d.Close() != nil {
			t.Fatal("cannot write db:", err)
		}
		backUp := func() (code int, said string) {
			ctx, cancel := context.WithTimeout(w.Ctx, flow.StuckAfter+2*time.Minute)
			defer cancel()
			var out, errs strings.Builder
			code = run(ctx, []string{"sheep", "backup", "run", "--new", "-a", w.Machine(0).Host, archive}, nil, &out, &errs)
			return code, out.String() + errs.String()
		}

		stuck.Store(true)
		if code, said := backUp(); code == 0 || !strings.Contains(said, "no progress for 30 minutes") {
			t.Fatalf("the stuck run exits with %d: %s", code, said)
		}
		stuck.Store(false)
		if code, said := backUp(); code != 0 || !strings.Contains(said, "1 of 1 VDIs backed up") {
			t.Fatalf("the next run exits with %d: %s", code, said)
		}
	})
}

func TestBackupOfAStoppedMirrorFails(t *testing.T) {
	for _, c := range []struct {
		lag   time.Duration
		saved string
		fails bool
	}{{time.Minute, "db", false}, {25 * time.Hour, "db", false}, {27 * time.Hour, "db", true}, {27 * time.Hour, "web", false}} {
		sets := []manage.MirrorStatus{{VDIs: []string{"db"}, Lag: new(c.lag.Seconds())}, {VDIs: []string{"web"}}}
		if err := staleCopies(sets, []string{c.saved}); (err != nil) != c.fails {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

package waiting

import (
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestReports(t *testing.T) {
	cause := func(context.Context) (string, bool) { return "no quorum", true }
	hung := func(ctx context.Context) (string, bool) { <-ctx.Done(); return "for a node", false }
	seconds := 9
	counting := func(context.Context) (string, bool) {
		seconds++
		return fmt.Sprintf("1 read: waiting for %v", time.Duration(seconds)*time.Second), true
	}
	for _, c := range []struct {
		name string
		do   func(*Monitor)
		want string
	}{
		{"idle", func(*Monitor) {}, "Waiting: for work\n"},
		{"cause", func(m *Monitor) { m.Await(cause) }, "Waiting: no quorum\n"},
		{"only the time changes", func(m *Monitor) { m.Await(counting) }, "Waiting: 1 read: waiting for 10s\n"},
		{"cause has ended", func(m *Monitor) { m.Await(cause)() }, "Waiting: for work\n"},
		{"node hangs", func(m *Monitor) { m.Await(hung) }, "Waiting: for a node\n"},
		{"question", func(m *Monitor) { m.Await(cause); m.Hold() }, ""},
		{"server", func(m *Monitor) { m.Stop() }, ""},
		{"input", func(m *Monitor) { m.ReadsInput() }, ""},
		{"input and cause", func(m *Monitor) { m.ReadsInput(); m.Await(cause) }, "Waiting: no quorum\n"},
		{"bar", func(m *Monitor) { m.Display(io.Discard) }, ""},
		{"own explanation", func(m *Monitor) { fmt.Fprintln(m, "Waiting: copies") }, "Waiting: copies\n"},
	} {
		synctest.Test(t, func(t *testing.T) {
			var out strings.Builder
			m := Start(&out, For("work"))
			defer m.Stop()
			c.do(m)
			for _, d := range []time.Duration{10 * time.Second, time.Hour} {
				time.Sleep(d)
				m.change(func() {
					if out.String() != c.want {
						t.Errorf("%s, after %v: %q, want %q", c.name, d, &out, c.want)
					}
				})
			}
		})
	}
}

func TestProgressIsNoWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		m := Start(&out, func(context.Context) (string, bool) { return "no quorum", true })
		for range 60 {
			time.Sleep(time.Second)
			m.Advance()
		}
		if m.Stop(); out.Len() > 0 {
			t.Errorf("it reports %q", &out)
		}
	})
}

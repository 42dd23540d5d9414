package replica

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// TestOneLineForManyGroups: what happens to all groups of a node at once is said once.
func TestOneLineForManyGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		log := slog.New(slog.NewTextHandler(&out, nil))
		var s summed
		for range 2 {
			for range 2048 {
				s.say(log, slog.LevelInfo, "given up")
			}
			s.say(log, slog.LevelWarn, "gone")
			time.Sleep(2 * sumFor)
			synctest.Wait() // sleeping does not order the timer's write before what follows
		}
		if text := out.String(); strings.Count(text, "\n") != 4 || strings.Count(text, "groups=2048") != 2 || strings.Count(text, "groups=1\n") != 2 {
			t.Errorf("%s", text)
		}
	})
}

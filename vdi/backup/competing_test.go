package backup_test

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

// TestTwoRestoresUnderOneName starts a second restore before each command of the first, and holds
// it back before its last. A restore that succeeds has left its own bytes.
func TestTwoRestoresUnderOneName(t *testing.T) {
	world.Run(t, world.Options{Nodes: 1, Groups: 2}, func(t *testing.T, w *world.World) {
		streams := map[string][]byte{}
		for _, name := range []string{"a", "b"} {
			w.Create(name, 1<<20)
			d := w.Machine(0).Disk(name)
			d.WriteAt([]byte(name), 0)
			d.Close()
			w.Snapshot(name, "s")
			streams[name] = save(t, w, name, "s", "")
		}
		try := func(name, which string, before func(*state.Command)) error {
			to := target(w)
			propose := to.Propose
			to.Propose = func(ctx context.Context, cmd *state.Command) (state.Result, error) {
				before(cmd)
				return propose(ctx, cmd)
			}
			_, err := to.Restore(w.Ctx, name, bufio.NewReader(bytes.NewReader(streams[which])))
			return err
		}
		for step := 1; step <= 3; step++ { // create, snapshot, name
			name, at := fmt.Sprint("vm", step), 0
			held, release, second := make(chan struct{}), make(chan struct{}), make(chan error, 1)
			first := try(name, "a", func(*state.Command) {
				if at++; at != step {
					return
				}
				go func() {
					second <- try(name, "b", func(cmd *state.Command) {
						if cmd.RestoreVDI != nil {
							close(held)
							<-release
						}
					})
				}()
				<-held
			})
			close(release)
			for which, err := range map[string]error{"a": first, "b": <-second} {
				if err == nil {
					d := w.Machine(0).Disk(name)
					d.Holds([]byte(which), 0, fmt.Sprint("step ", step))
					d.Close()
				} else if which == "b" && step != 2 {
					t.Errorf("step %d: the restore that lost has harmed the other: %v", step, err)
				}
			}
		}
	})
}

// TestSuggestionsSurviveAShell: a VDI's name stays one argument, whatever it holds.
func TestSuggestionsSurviveAShell(t *testing.T) {
	access := backup.Access{Address: "[::1]:7000", Env: "TOKEN=x"}
	for name, want := range map[string]string{
		"vm":         "x|vdi|rollback|-a|[::1]:7000|vm|-s|1|",
		"it's $a; *": "x|vdi|rollback|-a|[::1]:7000|it's $a; *|-s|1|",
		"-f":         "x|vdi|rollback|-a|[::1]:7000|-s|1|--|-f|",
	} {
		err := access.Direct(fmt.Errorf("%s", backup.Suggest("vdi rollback", []string{name}, "-s", "1")))
		command := strings.Trim(backup.Access{Address: "other"}.Direct(err).Error(), "`")
		got, _ := exec.Command("sh", "-c", `sheep() { printf '%s|' "$TOKEN" "$@"; }; `+command).Output()
		if string(got) != want {
			t.Errorf("%s runs as %s", command, got)
		}
	}
}

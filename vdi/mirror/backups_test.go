package mirror_test

import (
	"context"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup/archive"
	"github.com/sheepdog-go/sheepdog/vdi/mirror"
)

// Backups of a standby VDI hold only changes, also if a round arrives during the run.
func TestBackupsAtTheStandby(t *testing.T) {
	small(t, func(a, b *site) {
		a.create("db", object)
		b.pull(mirror.Updated)
		dir, err := archive.Write(t.TempDir())
		b.ok(err)
		defer dir.Close()
		for i := range byte(3) {
			run := &archive.Run{Client: b.user.Client, To: dir, Report: func(string, uint64, uint64) {},
				Propose: func(ctx context.Context, cmd *state.Command) (state.Result, error) {
					if cmd.CloseVDI != nil {
						a.write("db", int64(i)*4096, noise(i, 4096))
						b.pull(mirror.Updated)
					}
					return b.admin().Propose(ctx, cmd)
				}}
			if done, err := run.Disk(b.w.Ctx, "db"); err != nil || done.Full != (i == 0) {
				b.Fatalf("backup %d: %+v, %v", i, done, err)
			}
			time.Sleep(time.Second)
		}
	})
}

package node

import (
	"github.com/sheepdog-go/sheepdog/cluster/nodedir"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/objstore"
)

// makePrivate closes what an earlier release has left open on a drive. A failure does not keep the
// node from serving.
func (s *stores) makePrivate(dir string) {
	if wasOpen, err := nodedir.MakePrivate(dir); err != nil {
		s.log.Warn("other local users may be able to read the data on this drive", "dir", dir, "err", err,
			"next", "unmount the drive if it has failed, or run `chmod go= "+state.Quote(dir)+"`")
	} else if wasOpen {
		s.log.Info("closed the node's files on this drive to other local users", "dir", dir)
	}
}

// makeUnusedPrivate covers the directories that a start may not claim: a first one without a store,
// and those of failed and removed drives. The latter may hang, so nothing waits for them.
func (s *stores) makeUnusedPrivate() {
	if s.cfg.FS != nil {
		return
	}
	s.makePrivate(s.named[0])
	self := s.self.get()
	unused := map[string]bool{}
	for _, dir := range self.Vacated {
		unused[dir] = true
	}
	for _, k := range self.Disks {
		unused[k.Dir] = k.State == DiskFailed
	}
	for dir := range unused {
		if cfg := s.config(dir); unused[dir] {
			go func() {
				store, _ := objstore.ReadIdentity(cfg)
				if retired, _ := objstore.Retired(cfg); store.Disk != "" || retired.Disk != "" {
					s.makePrivate(dir)
				}
			}()
		}
	}
}

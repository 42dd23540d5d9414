package archive

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

const (
	parentPrefix = state.BackupParentPrefix
	digestDigits = 20
)

func digest(origin string) string {
	return fmt.Sprintf("%x", sha256.Sum256([]byte(origin)))[:digestDigits]
}

// ParentKey is the key of the folder that holds the parent snapshot with this origin.
func ParentKey(origin string) string { return parentPrefix + digest(origin) }

func isParentKey(key string) bool {
	return strings.HasPrefix(key, parentPrefix) && len(key) == len(parentPrefix)+digestDigits
}

// isParent reports whether the folder holds a snapshot that clones share, rather than the backups
// of a VDI.
func (f *Folder) isParent() bool { return isParentKey(f.Key) }

// Link is a point and its folder.
type Link struct {
	Folder *Folder
	Point  *Point
}

// parentsByOrigin indexes the parents that can be restored.
func parentsByOrigin(all []*Folder) map[string]Link {
	parents := map[string]Link{}
	for _, f := range all {
		if n := len(f.Points); n > 0 && f.isParent() {
			parents[f.Points[n-1].Head.Origin] = Link{f, f.Points[n-1]}
		}
	}
	return parents
}

// Lineage returns a point and the parents that it builds on, oldest first. all are the archive's
// folders.
func Lineage(all []*Folder, f *Folder, p *Point) ([]Link, error) {
	return lineage(parentsByOrigin(all), Link{f, p})
}

func lineage(parents map[string]Link, l Link) ([]Link, error) {
	list := []Link{l}
	for origin := l.Point.Head.Parent; origin != ""; origin = list[0].Point.Head.Parent {
		parent, ok := parents[origin]
		if !ok {
			return nil, missingf("the backup of its parent snapshot, %s, is missing or damaged", ParentKey(origin))
		}
		if len(list) > len(parents) {
			return nil, fmt.Errorf("%w: its parent snapshots form a loop", backup.ErrDamaged)
		}
		list = slices.Insert(list, 0, parent)
	}
	return list, nil
}

// withParents returns some folders, preceded by those of the parents that they build on.
func withParents(all, some []*Folder) []*Folder {
	parents := map[string]*Folder{}
	for _, f := range all {
		if f.isParent() {
			parents[f.Key] = f
		}
	}
	var found []*Folder
	for todo := slices.Clone(some); len(todo) > 0; todo = todo[1:] {
		for _, p := range slices.Concat(todo[0].heads, todo[0].Points) {
			if p.Head.Parent == "" {
				continue
			}
			if f := parents[ParentKey(p.Head.Parent)]; f != nil {
				delete(parents, f.Key)
				found, todo = append(found, f), append(todo, f)
			}
		}
	}
	slices.Reverse(found)
	return append(found, some...)
}

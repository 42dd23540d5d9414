package monitor

import (
	"cmp"
	"slices"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
)

// waitsOf lists what all nodes that answered say, the longest wait first. Where a primary says
// itself why requests wait, what their clients' nodes say of them is left out.
func waitsOf(nodes []manage.Node) []manage.Wait {
	said := map[[2]string]bool{} // by a node about a disk
	for i := range nodes {
		if nodes[i].Self == nil {
			continue
		}
		for _, w := range nodes[i].Self.Waits {
			if !atOther(w) {
				said[[2]string{nodes[i].Addr(), w.Disk}] = true
			}
		}
	}
	var all []manage.Wait
	for i := range nodes {
		if nodes[i].Self == nil {
			continue
		}
		for _, w := range nodes[i].Self.Waits {
			if atOther(w) && len(w.Nodes) == 1 && said[[2]string{w.Nodes[0], w.Disk}] {
				continue
			}
			w.Node = nodes[i].Addr()
			if j := slices.IndexFunc(all, func(x manage.Wait) bool { return sameWait(&w, x) }); j >= 0 {
				addWait(&all[j], &w)
			} else {
				all = append(all, w)
			}
		}
	}
	slices.SortStableFunc(all, func(a, b manage.Wait) int { return cmp.Compare(b.Seconds, a.Seconds) })
	return all
}

// sameWait says that two nodes' requests wait for the same thing.
func sameWait(w *manage.Wait, x manage.Wait) bool {
	own := w.For == "disk" || w.For == "lease" // of that very node
	return w.Disk == x.Disk && w.For == x.For && w.Detail == x.Detail && slices.Equal(w.Nodes, x.Nodes) && (!own || w.Node == x.Node)
}

func addWait(w, x *manage.Wait) {
	w.Reads, w.Writes, w.Flushes, w.Seconds = w.Reads+x.Reads, w.Writes+x.Writes, w.Flushes+x.Flushes, max(w.Seconds, x.Seconds)
	w.Groups = slices.Concat(w.Groups, x.Groups)
	slices.Sort(w.Groups)
	w.Groups = slices.Compact(w.Groups)
}

// atOther says that a primary on another node has the requests, or should have.
func atOther(w manage.Wait) bool { return w.For == "answer" || w.For == "service" }

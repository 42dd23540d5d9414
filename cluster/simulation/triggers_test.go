package simulation

import (
	"encoding/binary"
	"slices"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/sheepdog-go/sheepdog/cluster/consensus/medium"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
	"github.com/sheepdog-go/sheepdog/objstore"
	"github.com/sheepdog-go/sheepdog/tests/world"
)

// protocol is something that the cluster does in several steps.
type protocol struct {
	name   string
	weight int    // how often it is drawn, compared with others
	needs  string // a feature
	// begin sets it going, and calls aim just before its first step. It returns what tells that the
	// protocol is over, or nil if this cluster cannot have it.
	begin func(a *aimer, aim func()) (over func() bool)
	steps []step
}

// step is one that can trigger a fault.
type step struct {
	name    string
	percent int // how often it does; a step that recurs has a low chance, so that later ones have one
	is      func(*sign) bool
}

// protocols is the table of triggers. A batch of seeded.MustWithin seeds fails if one never fired.
var (
	protocols          []*protocol
	takeovers, resyncs *protocol
)

func init() { // the functions refer to the table
	takeovers = &protocol{"takeover", 12, "", (*aimer).beginTakeover, append(copySteps(true),
		step{"a member has told its position", 2, answer(wire.KindActivate)},
		step{"raft has what was recovered", 4, command(func(c *state.Command) bool { return c.Recovered != nil })},
		step{"raft has a hand-over", 2, setChange(func(c state.SetChange) bool { return c.To != state.NoNode })},
		step{"its first entry is sent", 10, entry(objstore.KindNoop)},
		step{"a member has its first entry", 5, both(request(wire.KindAcks), takesOver)},
	)}
	resyncs = &protocol{"resync", 3, "", (*aimer).beginResync, append(copySteps(false),
		step{"raft has the joining", 30, setChange(func(c state.SetChange) bool { return len(c.Add) > 0 })},
	)}
	protocols = []*protocol{takeovers, resyncs,
		{"node-move", 2, "", (*aimer).beginNodeMove, []step{
			{"an object is installed", 10, answer(wire.KindCopyEnd)},
			{"the copy is durable", 20, answer(wire.KindSyncEnd)},
			{"raft has the joining", 15, setChange(func(c state.SetChange) bool { return len(c.Add) > 0 })},
			{"raft has the leaving", 30, setChange(func(c state.SetChange) bool { return len(c.Remove) > 0 })},
			{"the old copy is offered", 50, request(wire.KindOffer)},
		}},
		{"drive-move", 6, twoDrives, (*aimer).beginDriveMove, []step{
			{"a file is created", 10, call("create", "/disk0/obj")},
			{"the journal is written", 4, call("write", "/disk0/journal")},
			{"the new drive's journal is synced", 15, call("sync", "/disk0/journal")},
			{"the old drive's journal is written", 25, call("write", secondDisk+"/journal")},
			{"a file of the old copy is removed", 25, call("remove", secondDisk+"/obj")},
		}},
		{"alter-copy", 3, "", (*aimer).beginTransfer, []step{
			{"an attempt begins", 10, transfer(wire.TransferBegin)},
			{"entries are sent", 10, transfer(wire.TransferEntries)},
			{"the new group is to flush", 20, transfer(wire.TransferFlush)},
			{"the new group has answered", 5, answer(wire.KindTransfer)},
			{"raft has the switch", 20, transferred(false)},
			{"the old group deletes", 5, entry(objstore.KindDelete)},
			{"raft has that it is freed", 40, transferred(true)},
		}},
		{"merge", 2, "", (*aimer).beginMerge, []step{
			{"raft has the deletion", 2, command(func(c *state.Command) bool { return c.DeleteVDI != nil })},
			{"the members' maps are checked", 10, request(wire.KindMapCheck)},
			{"a merge is sent", 15, entry(objstore.KindMerge)},
			{"the merges are flushed", 20, request(wire.KindSync)},
			{"raft has the report", 30, command(func(c *state.Command) bool { return c.Collected != nil })},
		}},
		{"snapshot", 2, "", (*aimer).beginSnapshot, []step{
			{"raft has the close", 10, command(func(c *state.Command) bool { return c.CloseVDI != nil })},
			{"members are to sync", 15, request(wire.KindSync)},
			{"a member has synced", 15, answer(wire.KindSync)},
			{"a primary reports", 40, request(wire.KindClosed)},
			{"raft has the freeze", 40, command(func(c *state.Command) bool { return c.FreezeVDI != nil })},
		}},
		{"encode", 8, coded, (*aimer).beginEncoding, []step{
			{"a shard is sent", 3, request(wire.KindShardPut)},
			{"a shard is durable", 3, answer(wire.KindShardPut)},
			{"blocks are pointed into a stripe", 8, entry(objstore.KindEncoded)},
			{"the record is flushed", 60, request(wire.KindSync)},
			{"a shard is deleted", 20, request(wire.KindShardDelete)},
		}},
		{"rebuild", 8, coded, (*aimer).beginRebuild, []step{
			{"raft has the new holder", 40, command(func(c *state.Command) bool { return c.ReplaceHolders != nil })},
			{"shards are listed", 5, request(wire.KindShardList)},
			{"a shard is read", 15, answer(wire.KindShardRead)},
			{"a shard is sent", 10, request(wire.KindShardPut)},
			{"a shard is durable", 20, answer(wire.KindShardPut)},
		}},
		{"election", 2, "", (*aimer).beginElection, []step{
			{"a term is stored", 10, stored(medium.TermKey)},
			{"half of a vote is stored", 15, stored(medium.VoteTermKey)},
			{"a vote is stored", 15, stored(medium.CandidateKey)},
			{"the new leader's first entry is stored", 15, func(s *sign) bool { return s.entry != nil && s.entry.Type == raft.LogNoop }},
			{"a lease is granted", 10, answer(wire.KindRenew)},
			{"raft has that a node has ended", 30, command(func(c *state.Command) bool { return c.Ended != nil })},
		}},
	}
}

// copySteps are those in which a primary makes another copy equal: that of a member of the set, or
// that of a node that is to join it.
func copySteps(member bool) []step {
	to := func(is func(*sign) bool) func(*sign) bool {
		return both(is, func(s *sign) bool { return takesOver(s) == member })
	}
	return []step{
		{"the replica is marked as a mixture", 3, to(answer(wire.KindSyncStart))},
		{"objects are listed", 3, to(answer(wire.KindUnitList))},
		{"blocks have arrived", 2, to(answer(wire.KindCopyData))},
		{"an object or a part is installed", 15, to(answer(wire.KindCopyEnd))},
		{"an object is deleted", 20, to(answer(wire.KindCopyDrop))},
		{"all objects are copied", 60, to(request(wire.KindSyncEnd))},
		{"the replica is whole", 20, to(answer(wire.KindSyncEnd))},
	}
}

func triggerNames() (names []string) {
	for _, p := range protocols {
		for _, s := range p.steps {
			names = append(names, p.name+": "+s.name)
		}
	}
	return names
}

// sign is something that happens in the world. It is one of a message, a write to raft's log, or a
// call to a drive.
type sign struct {
	w          *sim
	host, peer string // who acts, and who is asked; "": nobody is

	message *world.Message

	key     string // of a term or a vote
	entry   *raft.Log
	command *state.Command // of the entry

	op, file string
}

// group is the one that the sign is about, or else the first.
func (s *sign) group() *state.Group {
	if s.message != nil {
		if g := s.w.Map().Group(state.GroupID(s.message.Group)); g != nil {
			return g
		}
	}
	return s.w.aims.group()
}

// logged is the world's Logged.
func (a *aimer) logged(m *world.Machine, ch medium.Change) {
	if ch.Key == medium.TermKey {
		a.storesTerm(m, binary.BigEndian.Uint64(ch.Value))
	}
	if a.trap.Load() == nil {
		return
	}
	a.offer(&sign{host: m.Host, key: ch.Key})
	for _, e := range ch.Put {
		s := &sign{host: m.Host, entry: e}
		if e.Type == raft.LogCommand {
			s.command, _ = state.DecodeCommand(e.Data[8:]) // it follows the term
		}
		if primary := a.members(a.group()); len(primary) > 0 && a.percent(50) { // who has proposed it
			s.host, s.peer = primary[0].Host, m.Host
		}
		a.offer(s)
	}
}

func both(a, b func(*sign) bool) func(*sign) bool {
	return func(s *sign) bool { return a(s) && b(s) }
}

func request(kind wire.Kind) func(*sign) bool {
	return func(s *sign) bool { return s.message != nil && s.message.Kind == kind && !s.message.Answer }
}

func answer(kind wire.Kind) func(*sign) bool {
	return func(s *sign) bool {
		return s.message != nil && s.message.Kind == kind && s.message.Answer && s.message.Status == wire.StatusOK
	}
}

// takesOver reports that the primary of a message does not serve the group yet.
func takesOver(s *sign) bool {
	n := s.w.nodeOn(s.host)
	if n == nil {
		return false
	}
	c, ok := n.Engine().Copy(state.GroupID(s.message.Group), false)
	return ok && !c.Serves
}

// entry is one of a group's log on its way to a replica.
func entry(kind objstore.EntryKind) func(*sign) bool {
	return both(request(wire.KindAppend), func(s *sign) bool {
		var m wire.Append
		head, err := m.Parse(s.message.Meta, s.message.Flags)
		if err != nil {
			return false
		}
		e, _, err := objstore.ParseHead(head)
		return err == nil && e.Kind == kind && (kind != objstore.KindNoop || takesOver(s))
	})
}

func transfer(step wire.TransferStep) func(*sign) bool {
	return both(request(wire.KindTransfer), func(s *sign) bool {
		var m wire.Transfer
		return m.Parse(s.message.Meta) == nil && m.Step == step
	})
}

// command is one that a node has stored in raft's log. It may be decided, or not yet.
func command(is func(*state.Command) bool) func(*sign) bool {
	return func(s *sign) bool { return s.command != nil && is(s.command) }
}

func setChange(is func(state.SetChange) bool) func(*sign) bool {
	return command(func(c *state.Command) bool { return c.Sync != nil && slices.ContainsFunc(c.Sync.Changes, is) })
}

func transferred(freed bool) func(*sign) bool {
	is := func(step state.TransferStep) bool { return step.Freed == freed }
	return command(func(c *state.Command) bool {
		return c.Transferred != nil && slices.ContainsFunc(c.Transferred.Steps, is)
	})
}

func stored(key string) func(*sign) bool { return func(s *sign) bool { return s.key == key } }

// call is one to a file below a directory, just before the drive does it.
func call(op, dir string) func(*sign) bool {
	return func(s *sign) bool {
		return s.op == op && strings.HasPrefix(s.file, dir) && s.host == s.w.aims.mover
	}
}

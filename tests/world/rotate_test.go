package world

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func (m *Machine) rotate(q manage.RotateRequest) manage.Security {
	m.w.T.Helper()
	sec, err := m.Admin().RotateAuthority(m.w.Ctx, q)
	if err != nil {
		m.w.T.Fatalf("rotate on %s: %v", m.Host, err)
	}
	return sec
}

// untilRotated waits until all nodes show certificates of one authority, and returns it.
func (w *World) untilRotated(asked *Machine) (authority string) {
	w.Until(time.Minute, "all nodes have certificates of the new authority", func() bool {
		sec, err := asked.Admin().Security(w.Ctx)
		table, errTable := asked.Admin().Access(w.Ctx)
		for _, n := range sec.Nodes {
			if n.Authority != table.Authority {
				return false
			}
		}
		authority = table.Authority
		return err == nil && errTable == nil && sec.Rotation == ""
	})
	return authority
}

func TestRotationDelaysNoGuest(t *testing.T) {
	Run(t, Options{Secure: true}, func(t *testing.T, w *World) {
		w.Create("vm", 16<<20)
		guest, old := w.Program("guest").Disk("vm"), w.untilRotated(w.Machine(0))
		ctx, stop := context.WithCancel(w.Ctx)
		failed := make(chan error, 1)
		go func() {
			var err error
			for i := int64(0); err == nil && ctx.Err() == nil; i++ {
				start := time.Now()
				if _, err = guest.WriteAt(make([]byte, 4096), i%4<<22); time.Since(start) > 50*time.Millisecond {
					err = errors.New("a write took " + time.Since(start).String())
				}
				time.Sleep(20 * time.Millisecond)
			}
			failed <- err
		}()
		w.Machine(1).rotate(manage.RotateRequest{})
		w.Pass(2 * time.Second)
		stop()
		if err := <-failed; err != nil || w.untilRotated(w.Machine(0)) == old {
			t.Errorf("the guest: %v; the old authority is %s", err, old)
		}
	})
}

// A node, a guest and a join token all date from before the rotation, and miss it.
func TestThoseWhoMissARotationFollow(t *testing.T) {
	Run(t, Options{Secure: true}, func(t *testing.T, w *World) {
		w.createStriped("vm")
		guest := w.Program("guest").Disk("vm")
		writeStripes(t, guest, 1)
		token, err := w.JoinToken(w.Ctx)
		if err != nil {
			t.Fatal(err)
		}
		down := w.Leader()
		rest := w.Others(down)
		down.CutPower()
		w.Until(time.Minute, "the rotation is prepared", func() bool {
			_, err := rest[0].Admin().RotateAuthority(w.Ctx, manage.RotateRequest{Prepare: true})
			return err == nil
		})
		prepared := w.Map().Trust.Next.To
		rest[0].Kill() // and with it the quorum
		rest[0].Start()
		w.Until(time.Minute, "two nodes serve", func() bool { return w.AllServe(rest...) })
		if rest[1].rotate(manage.RotateRequest{}); !bytes.Equal(w.Map().Trust.Authority, prepared) {
			t.Error("the prepared authority was not used")
		}
		down.Start()
		w.untilRotated(rest[0])
		w.Whole()
		w.Blackout() // all connections are made again
		writeStripes(t, guest, 2).areIn(guest, "after the rotation")
		guest.Close()
		writeStripes(t, w.Program("late").Disk("vm"), 3) // it knows only the first authority
		if w.Map().Trust.Token(token.ID) == nil {
			t.Error("the join token has ended")
		}
		w.Add().Start()
		w.Until(time.Minute, "the new node serves", func() bool { return w.AllServe(w.Machines()...) })
		w.untilRotated(down)
	})
}

func TestAReplacedNodeCallsForARotation(t *testing.T) {
	Run(t, Options{Secure: true, Disks: 2}, func(t *testing.T, w *World) {
		m, old := withData(w)
		w.Machine(0).rotate(manage.RotateRequest{Prepare: true})
		prepared := w.Map().Trust.Next.To
		m.LoseFirstDir()
		m.mustReplace()
		m.replaced(old)
		if sec := m.rotate(manage.RotateRequest{}); sec.Exposed != 0 || len(sec.Notes) > 0 || bytes.Equal(w.Map().Trust.Authority, prepared) {
			t.Errorf("the lost directory has the authority's key: %+v", sec)
		}
		w.untilRotated(m)
	})
}

// The survivor of a rescue has missed a rotation, and the other nodes return later.
func TestRescueUndoesARotationThatTheSurvivorMissed(t *testing.T) {
	Run(t, Options{Secure: true}, func(t *testing.T, w *World) {
		w.createStriped("vm")
		survivor, lost := w.Machine(0), w.Others(w.Machine(0))
		data, first := storeStripes(t, survivor, "vm", 1), w.untilRotated(survivor)
		survivor.CutPower()
		w.Until(time.Minute, "the rotation is complete", func() bool {
			_, err := lost[0].Admin().RotateAuthority(w.Ctx, manage.RotateRequest{})
			return err == nil
		})
		for _, m := range lost {
			m.CutPower()
		}
		survivor.Start()
		w.Pass(10 * time.Second)
		mustRescue(t, survivor)
		for _, m := range lost {
			m.Start()
			w.Until(time.Minute, "it learns of the rescue", m.Superseded)
			mustRejoin(t, m)
		}
		w.Whole()
		if w.untilRotated(survivor) != first {
			t.Error("the cluster has an authority of the lost history")
		}
		lost[1].rotate(manage.RotateRequest{})
		data.areOn(lost[0], "vm", "after the rescue")
	})
}

func TestRotationAsksFirst(t *testing.T) {
	Run(t, Options{Secure: true}, func(t *testing.T, w *World) {
		root := w.Machine(0).Admin()
		asked := ""
		refusing := root.Observed(manage.Observer{Confirm: func(n manage.Notice) error { asked = n.Text; return context.Canceled }})
		if _, err := refusing.RotateAuthority(w.Ctx, manage.RotateRequest{}); err != context.Canceled || !strings.Contains(asked, "will be replaced") || w.Map().Trust.Next != nil {
			t.Errorf("asked %q: %v", asked, err)
		}
		w.Machine(0).rotate(manage.RotateRequest{})
		if _, err := root.Secure(w.Ctx, manage.SecurityRequest{Loopback: "closed"}); err != nil || w.Map().Trust.Loopback != state.LoopbackClosed {
			t.Errorf("close loopback: %v", err)
		}
	})
}

package world

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func TestWithdrawnTicketFencesOnlyItsHolder(t *testing.T) {
	for _, shared := range []bool{false, true} {
		for _, cutOff := range []time.Duration{0, time.Second, time.Minute} {
			t.Run(fmt.Sprintf("shared=%t,cut=%v", shared, cutOff), func(t *testing.T) {
				Run(t, Options{}, func(t *testing.T, w *World) { withdrawTicket(t, w, shared, cutOff) })
			})
		}
	}
}

func withdrawTicket(t *testing.T, w *World, shared bool, cutOff time.Duration) {
	block := func(text string) []byte { return bytes.Repeat([]byte(text), 4096/len(text)) }
	write := func(d *Disk, text string) error {
		if _, err := d.WriteAt(block(text), 0); err != nil {
			return err
		}
		return d.Flush()
	}
	open := func(host string) *Disk {
		w.Propose(&state.Command{SetVDI: &state.SetVDI{Name: "vm", Attributes: []state.Attribute{{Key: []byte(host), Value: []byte("for " + host)}}}})
		d := w.ProgramWith(host, func(c *client.Config) { c.Ticket = "for " + host }).Disk("vm")
		if err := write(d, host); err != nil {
			t.Fatal(err)
		}
		return d
	}
	w.Propose(&state.Command{CreateVDI: &state.CreateVDI{Name: "vm", Size: 4 << 20, Shared: shared}})
	old := open("a")
	w.Snapshot("vm", "before")
	var successor *Disk
	if shared {
		successor = open("b")
	}
	if cutOff > 0 {
		for _, m := range w.Machines() {
			w.Net.Cut("a", m.Host)
			w.Net.Cut(m.Host, "a")
		}
		w.Pass(cutOff)
	}
	w.Propose(&state.Command{SetVDI: &state.SetVDI{Name: "vm", Remove: [][]byte{[]byte("a")}}})
	if !shared {
		successor = open("b")
	}
	if err := write(successor, "good"); err != nil {
		t.Fatalf("the successor: %v", err)
	}
	w.Pass(time.Second)
	w.Net.HealAll()
	for range 2 {
		if write(old, "late") == nil {
			t.Error("a client without its ticket has written")
		}
	}
	successor.Holds(block("good"), 0, "after the old machine's return")
}

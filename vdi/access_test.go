package vdi_test

import (
	"encoding/binary"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/app/certs"
	"github.com/sheepdog-go/sheepdog/nbd"
	"github.com/sheepdog-go/sheepdog/tests/world"
	"github.com/sheepdog-go/sheepdog/vdi"
)

// TestAccessToSnapshotsAlone: a list that gives a client snapshots alone (*:*, the line of "backup"
// in package certs' own example) lets him write the working VDI, as "alpha:".
func TestAccessToSnapshotsAlone(t *testing.T) {
	list := filepath.Join(t.TempDir(), "access")
	if err := os.WriteFile(list, []byte("* *:*\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	access, err := certs.ReadAccess(list)
	if err != nil {
		t.Fatal(err)
	}
	world.Run(t, world.Options{}, func(t *testing.T, w *world.World) {
		w.Create("alpha", 16<<20)
		srv, err := nbd.NewServer(nbd.Config{Authorize: func(p nbd.Peer, export string) error {
			// as certs has it
			if !access.Allows(p.CommonName(), export) {
				return fs.ErrPermission
			}
			return nil
		}}, vdi.NewBackend(w.Machine(0).Gateway(), vdi.BackendOptions{}))
		if err != nil {
			t.Fatal(err)
		}
		defer srv.Close()
		for _, name := range []string{"alpha", "alpha:"} {
			ours, theirs := net.Pipe()
			srv.ServeConn(theirs)
			x := &extended{t, ours}
			x.recv(18)
			x.send(uint32(3), "IHAVEOPT", uint32(7), uint32(4+len(name)+2), uint32(len(name)), name, uint16(0))
			h := x.recv(20)
			data := x.recv(uint64(binary.BigEndian.Uint32(h[16:])))
			if kind := binary.BigEndian.Uint32(h[12:]); kind>>31 != 0 {
				t.Logf("GO %q: refused: %s", name, data)
				ours.Close()
				continue
			}
			flags := binary.BigEndian.Uint16(data[10:])
			x.recv(20) // ACK
			x.send(uint32(0x25609513), uint16(0), uint16(1), uint64(7), uint64(0), uint32(4096), strings.Repeat("x", 4096))
			code := binary.BigEndian.Uint32(x.recv(16)[4:])
			t.Errorf("GO %q is answered, read-only: %v; a write to it: error %d", name, flags&2 != 0, code)
			x.send(uint32(0x25609513), uint16(0), uint16(2), uint64(8), uint64(0), uint32(0))
			ours.Close()
			time.Sleep(time.Second)
		}
	})
}

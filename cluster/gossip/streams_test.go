package gossip

import (
	"io"
	"log/slog"
	"net"
	"strconv"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/internal/connlimit"
)

// A node stops joining through an address once it has had an answer there.
func TestStartingNodeIsInItsFirstAnswer(t *testing.T) {
	for range 10 {
		port := freePort(t)
		early := start(t, port, "127.0.0.1", "early", "")
		joined := make(chan []Meta, 1)
		go func() {
			for t.Context().Err() == nil {
				if _, err := early.ml.Join([]string{net.JoinHostPort("127.0.0.2", strconv.Itoa(port))}); err == nil {
					joined <- early.Met()
					return
				}
				time.Sleep(time.Millisecond)
			}
		}()
		limits := connlimit.Limits{Clients: 16, Handshakes: 16, RequestBytes: 1 << 30}
		late := startAs(t, Config{Host: "127.0.0.2", Port: port, Self: Meta{UUID: "late", Addr: "127.0.0.2:7000"},
			Connections: connlimit.New(limits, slog.New(slog.DiscardHandler))}, io.Discard)
		if met := <-joined; len(met) != 1 {
			t.Fatalf("after its join, the node has met %v", met)
		}
		go late.Close()
		go early.Close()
	}
}

package main

import (
	"context"
	"net"
)

// seats holds a value for each connection that is served, and has the capacity that -e sets. As
// with qemu-nbd, a further client waits for the server's greeting, for as long as it likes.
type seats chan struct{}

// free is nbd.Config.Closed.
func (s seats) free(net.Conn) { <-s }

// limit returns a listener whose connections each take a seat.
func (s seats) limit(l net.Listener) net.Listener {
	ctx, cancel := context.WithCancel(context.Background())
	return &seatedListener{Listener: l, seats: s, closed: ctx.Done(), close: cancel}
}

type seatedListener struct {
	net.Listener
	seats  seats
	closed <-chan struct{}
	close  func()
}

// Accept takes the seat last, so that an idle listener keeps none from the others.
func (l *seatedListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	select {
	case l.seats <- struct{}{}:
		return c, nil
	case <-l.closed:
		c.Close()
		return nil, net.ErrClosed
	}
}

func (l *seatedListener) Close() error {
	l.close()
	return l.Listener.Close()
}

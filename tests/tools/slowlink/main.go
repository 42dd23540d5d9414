// Slowlink is a network switch that delays every packet, for kernels without netem.
//
//	slowlink HOSTS FILE
//
// It creates the TUN devices slow1 to slowHOSTS, which the caller moves to the hosts' network
// namespaces. A packet goes to the device whose number is the last byte of its IPv4 destination.
// FILE has the time of a round trip, such as 200us, and may change at any time. It needs root.
package main

import (
	"fmt"
	"log"
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

const (
	packetBytesMax = 1 << 16
	ipHeaderBytes  = 20
	queueLength    = 4096
	rereadPause    = 50 * time.Millisecond
)

type packet struct {
	bytes []byte
	due   time.Time
}

type relay struct {
	devices []*os.File
	oneWay  atomic.Int64 // time.Duration
	queue   chan packet
	spare   chan []byte
}

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: slowlink HOSTS FILE")
	}
	hosts, err := strconv.Atoi(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	r := &relay{queue: make(chan packet, queueLength), spare: make(chan []byte, queueLength)}
	for n := range hosts {
		device, err := createTUN(fmt.Sprint("slow", n+1))
		if err != nil {
			log.Fatal(err)
		}
		r.devices = append(r.devices, device)
		go r.receive(device)
	}
	go r.deliver()
	for ; ; time.Sleep(rereadPause) {
		text, _ := os.ReadFile(os.Args[2]) // it is empty while it is being replaced
		if trip, err := time.ParseDuration(strings.TrimSpace(string(text))); err == nil {
			r.oneWay.Store(int64(trip / 2))
		}
	}
}

func createTUN(name string) (*os.File, error) {
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("open /dev/net/tun: %w", err)
	}
	request, err := unix.NewIfreq(name)
	if err != nil {
		return nil, err
	}
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
		return nil, fmt.Errorf("create %s: %w", name, err)
	}
	return os.NewFile(uintptr(fd), name), nil
}

func (r *relay) receive(device *os.File) {
	for {
		var b []byte
		select {
		case b = <-r.spare:
		default:
			b = make([]byte, packetBytesMax)
		}
		n, err := device.Read(b[:packetBytesMax])
		if err != nil {
			log.Fatal(err)
		}
		r.queue <- packet{b[:n], time.Now().Add(time.Duration(r.oneWay.Load()))}
	}
}

// deliver sleeps in the kernel, because Go's timers are late by up to a millisecond.
func (r *relay) deliver() {
	runtime.LockOSThread()
	unix.Prctl(unix.PR_SET_TIMERSLACK, 1, 0, 0, 0)
	for p := range r.queue {
		for wait := time.Until(p.due); wait > 0; wait = time.Until(p.due) {
			unix.Nanosleep(new(unix.NsecToTimespec(int64(wait))), nil)
		}
		if len(p.bytes) >= ipHeaderBytes && p.bytes[0]>>4 == 4 {
			if to := int(p.bytes[ipHeaderBytes-1]); to >= 1 && to <= len(r.devices) {
				r.devices[to-1].Write(p.bytes) // a host that is down loses it
			}
		}
		select {
		case r.spare <- p.bytes:
		default:
		}
	}
}

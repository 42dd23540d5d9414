package machine

import (
	"fmt"
	"strconv"
	"strings"
)

// A line consists of hexadecimal numbers. Each is followed by a space, and the last is a checksum:
//
//	request   machine number op first count stamp scattered disk sum
//	report    machine number status capacity button [stamp count]... sum
//
// A migration can tear a line. The receiver drops it, and the request is sent again. A guest
// carries out each number once, and repeats the report if it sees the number again.

// Op is the kind of a request. Those for the disk have the numbers of virtio-blk.
type Op uint32

const (
	Read  Op = 0
	Write Op = 1
	Flush Op = 4
	Zero  Op = 13
	Ping  Op = 256 // does not touch the disk
	Off   Op = 257 // switches the guest off, and has no report
)

// The sizes of the largest request, and of the largest scattered one.
const BlocksMax, ScatteredMax = 256, 64

// Disk is one of a guest's disks, in the order of their PCI slots.
type Disk uint32

const (
	Busy Disk = iota
	Idle
	ReadOnly
)

// Request is one thing that a guest does. Its unit is the block of 4 KiB.
type Request struct {
	Op           Op
	Disk         Disk
	First, Count int
	Stamp        uint32 // what a write puts into its blocks
	Scattered    bool   // the disk gets each block as a request of its own, half of them at a time
}

func (r Request) String() string {
	name := map[Op]string{Read: "read", Write: "write", Flush: "flush", Zero: "zeroing", Ping: "ping", Off: "power-off"}[r.Op]
	where := map[Disk]string{Idle: " of the idle disk", ReadOnly: " of the read-only disk"}[r.Disk]
	if r.Count == 0 {
		return name + where
	}
	if r.Scattered {
		name = "scattered " + name
	}
	return fmt.Sprintf("%s of blocks %d to %d", name, r.First, r.First+r.Count-1) + where
}

// Report is the result of a request.
type Report struct {
	Failed   bool     // the disk has returned an error
	Capacity int      // blocks, as the guest sees its busy disk now
	Stamps   []uint32 // of each block of a read

	machine, number uint32
	button          bool
}

func checksum(numbers []uint32) (sum uint32) {
	for _, n := range numbers {
		sum = (sum*1664525 + 1013904223) ^ n
	}
	return sum & 0xffff
}

func format(numbers ...uint32) (line []byte) {
	for _, n := range append(numbers, checksum(numbers)) {
		line = fmt.Appendf(line, "%x ", n)
	}
	return append(line, '\n')
}

// parse returns false for a torn line.
func parse(line string) (Report, bool) {
	var v []uint32
	for field := range strings.FieldsSeq(line) {
		n, err := strconv.ParseUint(field, 16, 32)
		if err != nil {
			return Report{}, false
		}
		v = append(v, uint32(n))
	}
	last := len(v) - 1
	if len(v) < 6 || len(v)%2 != 0 || checksum(v[:last]) != v[last] {
		return Report{}, false
	}
	r := Report{machine: v[0], number: v[1], Failed: v[2] != 0, Capacity: int(v[3]), button: v[4] != 0}
	for i := 5; i < last; i += 2 {
		if v[i+1] > uint32(BlocksMax-len(r.Stamps)) {
			return Report{}, false
		}
		for range v[i+1] {
			r.Stamps = append(r.Stamps, v[i])
		}
	}
	return r, true
}

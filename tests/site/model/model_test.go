package model

import (
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

func second(n int) time.Time { return time.Unix(1e9+int64(n), 0) }

// play applies a history to one block, and returns the error of its last event. Event N happens at
// second N. "w1" is a write of the stamp 1 that is done, "w1?" one that is not, and "r1" a read.
func play(t *testing.T, history string) (d *Disk, err error) {
	d = &Disk{}
	for n, event := range strings.Fields(history) {
		if err != nil {
			t.Fatalf("%s: before %s: %v", history, event, err)
		}
		stamp, _ := strconv.Atoi(strings.Trim(event, "wr?"))
		switch event[0] {
		case 'w':
			if done := d.Write(second(n), 0, Image{uint32(stamp)}); !strings.HasSuffix(event, "?") {
				done()
			}
		case 'r':
			err = d.Read(0, Image{uint32(stamp)})
		case 'f':
			d.Flushed(second(n))
		case 'c':
			d.Crash()
		}
	}
	return d, err
}

func TestWhatAGuestMayRead(t *testing.T) {
	for history, allowed := range map[string]bool{
		"r0":                             true,
		"r1":                             false,
		"w1 r1":                          true,
		"w1 r0":                          false,
		"w1 w2 r1":                       false,
		"w1 w0 r0":                       true,
		"w1 flush w2 w3 crash r1":        true,
		"w1 flush w2 w3 crash r2":        true,
		"w1 flush w2 w3 crash r3":        true,
		"w1 flush w2 w3 crash r0":        false,
		"w1 w2 flush crash r1":           false,
		"w1 flush w2? crash r1":          true,
		"w1 flush w2? crash r2":          true,
		"w1 flush w2? crash r1 r2":       false, // the write of a replaced guest lands late
		"w1 flush w2 crash r2 r1":        false,
		"w1 flush w2 crash r2 crash r1":  true,
		"w1 w2 crash r2 flush crash r1":  false,
		"w1 flush w2? crash flush r1":    true,
		"w1 flush w2? crash w3 flush r2": false,
	} {
		if _, err := play(t, history); (err == nil) != allowed {
			t.Errorf("%s: allowed is %v, and the error %v", history, allowed, err)
		}
	}
}

func TestWhatACopyMayHave(t *testing.T) {
	d, _ := play(t, "w1 flush . w2 . flush . w3?")
	for _, c := range []struct {
		from, to int
		want     []uint32
	}{{-2, -1, []uint32{0}}, {2, 2, []uint32{1}}, {4, 4, []uint32{1, 2}}, {6, 6, []uint32{2}}, {2, 9, []uint32{1, 2, 3}}} {
		var got []uint32
		for _, stamp := range []uint32{0, 1, 2, 3, Garbage} {
			if d.Copy(second(c.from), second(c.to), Image{stamp}) == nil {
				got = append(got, stamp)
			}
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("from %d to %d: %v, want %v", c.from, c.to, got, c.want)
		}
	}
	if d.Copy(second(2), second(2), nil) == nil {
		t.Error("a copy may be too short")
	}
	if d.Copy(second(2), second(2), Image{1, 1}) == nil {
		t.Error("a copy may have data where none was written")
	}
}

func TestReplaceByASmallerImage(t *testing.T) {
	var d Disk
	d.Write(second(0), 0, Image{1, 1})()
	d.Replace(second(1), Image{7})()
	if d.Read(1, Image{1}) == nil {
		t.Error("data beyond the image's end has stayed")
	}
	if err := d.Read(0, Image{7, Zeros}); err != nil {
		t.Error(err)
	}
}

func TestDecode(t *testing.T) {
	disk := make([]byte, 5*BlockSize)
	fill(disk[1*BlockSize:], 1, 9)
	fill(disk[2*BlockSize:], 1, 9) // misplaced
	fill(disk[3*BlockSize:], 3, 9)
	clear(disk[4*BlockSize-512:]) // torn
	disk[len(disk)-1] = 1
	if got, want := Decode(disk), (Image{Zeros, 9, Garbage, Garbage, Garbage}); !slices.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}

func TestExcuses(t *testing.T) {
	var e Excuses
	waited := func(issued, want int, subjects ...string) {
		t.Helper()
		if got := e.Waited(second(100), second(issued), subjects...); got != time.Duration(want)*time.Second {
			t.Errorf("issued at %d with %v: %v, want %d s", issued, subjects, got, want)
		}
	}
	e.Begin("host1")
	e.Begin("host1")
	e.End(second(50), "host1")
	waited(10, 0, "cluster", "host1")
	waited(10, 90, "cluster", "host2")
	e.End(second(80), "host1")
	waited(10, 20, "host1")
	waited(95, 5, "host1")
}

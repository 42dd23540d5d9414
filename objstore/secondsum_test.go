package objstore

import (
	"bytes"
	"testing"
)

// A power cut leaves an older block with the same checksum where an unflushed write should be.
// The replay must not take that for the write.
func TestRule9TornTwinsAreNoticed(t *testing.T) {
	key := MakeKey(1, 0)
	write := func(blocks int) func(*testing.T, *Group) {
		return func(t *testing.T, g *Group) {
			data := append(fill(1, blocks-1), twinBlock(1)...)
			stage(t, g, Entry{Kind: KindWrite, Key: key, Vid: 1, Data: data, SecondSum: SecondSumOf(data)})
		}
	}
	for name, change := range map[string]func(*testing.T, *Group){
		"a small write": write(1),
		"a large write": write(32),
		"a copy": func(t *testing.T, g *Group) {
			crc := Checksum(twinBlock(1))
			u := &Unit{Key: key, Version: Number{1, 1}, Versions: []UnitVersion{{Vid: 1, Blocks: []UnitBlock{{State: Present, CRC: crc}}}}}
			c, err := g.NewCopy(key)
			if err == nil {
				err = c.Put(1, 0, []uint32{crc}, twinBlock(1))
			}
			if err == nil {
				err = c.Install(u)
			}
			if err != nil {
				t.Fatal(err)
			}
		},
	} {
		for _, torn := range []bool{false, true} {
			sim, cfg, s := simStore(t, nil)
			s.SetLevel(stampLevel)
			change(t, s.Group(1))
			if err := s.Commit(); err != nil {
				t.Fatal(err)
			}
			abandonStore(s)
			for file, size := range sim.Files() {
				f, err := sim.Open(file)
				if err != nil {
					t.Fatal(err)
				}
				all := make([]byte, size)
				f.ReadAt(all, 0)
				if at := bytes.Index(all, twinBlock(1)); at >= 0 && torn {
					f.WriteAt(twinBlock(2), int64(at))
				}
				f.Close()
			}
			if has := reopen(t, cfg).Group(1).Has(key, 1); has == torn {
				t.Errorf("%s, torn: %v; replayed: %v", name, torn, has)
			}
		}
	}
}

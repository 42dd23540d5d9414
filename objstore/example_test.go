package objstore_test

import (
	"fmt"
	"log"
	"os"

	"github.com/sheepdog-go/sheepdog/objstore"
)

// Write one block durably, and read it back.
func Example() {
	dir, err := os.MkdirTemp("", "store")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	cfg := objstore.Config{Dir: dir, SegmentBytes: 1 << 20, ReserveBytes: 1 << 20}
	if err := objstore.Create(cfg, objstore.Identity{Cluster: "example", Disk: "drive-1"}); err != nil {
		log.Fatal(err)
	}
	store, err := objstore.Open(cfg)
	if err != nil {
		log.Fatal(err)
	}
	defer store.Close()

	// The caller numbers the entries of a placement group. This one writes block 5 of object 0.
	group, layer := store.Group(0), objstore.VidGen{Vid: 7, Gen: 1}
	write := &objstore.Entry{Number: objstore.Number{Term: 1, LSN: 1}, Kind: objstore.KindWrite,
		Key: objstore.MakeKey(layer.Vid, 0), Vid: layer.Vid, Gen: layer.Gen,
		First: 5, Count: 1, Data: make([]byte, objstore.BlockSize)}
	copy(write.Data, "hello")
	write.SumData()
	if err := group.Stage(write); err != nil {
		log.Fatal(err)
	}
	if err := store.SyncWait(); err != nil {
		log.Fatal(err)
	}

	block := make([]byte, objstore.BlockSize)
	if err := group.Read(write.Key, []objstore.VidGen{layer}, 5, 1, block, nil, false); err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%s\n", block[:5])
	// Output: hello
}

package crypt_test

import (
	"bytes"
	"context"
	"fmt"
	"log"
	"os"
	"path/filepath"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/crypt"
)

// Encrypt a block with a new data key, and decrypt it with nothing but the user's key file and the
// wrapped data key that the cluster stores.
func Example() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "keys")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	keys := crypt.Source{Path: filepath.Join(dir, "key")}
	if err := os.WriteFile(keys.Path, []byte("use 32 or more random bytes, not this text"), 0o600); err != nil {
		log.Fatal(err)
	}
	key, err := keys.Key(ctx, "db")
	if err != nil {
		log.Fatal(err)
	}

	dataKey := crypt.NewDataKey()
	v := &state.VDI{Name: "db", Encryption: key.Wrap(dataKey)}
	block := make([]byte, 4096)
	copy(block, "hello")
	dataKey.Encrypt(block, 17)
	fmt.Println("readable:", bytes.Contains(block, []byte("hello")))

	_, unwrapped, err := keys.Find(ctx, v)
	if err != nil {
		log.Fatal(err)
	}
	unwrapped.Decrypt(block, 17)
	fmt.Printf("%s\n", block[:5])
	// Output:
	// readable: false
	// hello
}

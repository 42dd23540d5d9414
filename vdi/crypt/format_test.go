package crypt

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"os"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// The answers are from the test vectors of Adiantum's authors, Adiantum_XChaCha12_32_AES256.json
// (github.com/google/adiantum, MIT licence), as the library ships them.
func TestPublishedAnswers(t *testing.T) {
	var list []struct{ Key, Tweak, Plaintext, Ciphertext string }
	if err := json.Unmarshal(must(os.ReadFile("testdata/adiantum.json")), &list); err != nil || len(list) == 0 {
		t.Fatalf("%d answers: %v", len(list), err)
	}
	for i, v := range list {
		e := newEngine(must(hex.DecodeString(v.Key)))
		block, tweak := must(hex.DecodeString(v.Plaintext)), must(hex.DecodeString(v.Tweak))
		if e.Encrypt(block, tweak); hex.EncodeToString(block) != v.Ciphertext {
			t.Errorf("answer %d: wrong ciphertext", i)
		}
		if e.Decrypt(block, tweak); hex.EncodeToString(block) != v.Plaintext {
			t.Errorf("answer %d: wrong plaintext", i)
		}
	}
}

// A disk of the first format. These values never change: users' disks depend on them.
const (
	frozenKey  = "a key for tests, and for nothing else"
	frozenDisk = `{"cipher":"adiantum-xchacha12-aes256-4096","dataKey":"8eaa67c8255742129b07078c3aa0860d","wrap":"hkdf-sha256-aes256-gcm",
		"key":"82e72ba959da7f54","wrapped":"070707070707070707070707ec3275ca008e7e053d745d72fae17ec7c7ecdb478a58f165f3b959e7475c000c550b96c0125b0aa1379cc225c5f71cd3"}`
	frozenNumber = 0x0102030405
	frozenSum    = "1fb807ccc6f37b6f5dbaf9f2e5c0973b3c19e9c8a8539cd051ca2f66885a5c66"
)

func frozenVDI() *state.VDI {
	v := &state.VDI{Name: "vm"}
	return must(v, json.Unmarshal([]byte(frozenDisk), &v.Encryption))
}

func TestFrozenFormat(t *testing.T) {
	_, d, err := Source{Command: "echo " + frozenKey}.Find(t.Context(), frozenVDI())
	if err != nil {
		t.Fatal(err)
	}
	plain := bytes.Repeat([]byte("sheepdog"), 512)
	block := append([]byte{0}, plain...)[1:] // callers' memory need not be aligned
	d.Encrypt(block, frozenNumber)
	if sum := fmt.Sprintf("%x", sha256.Sum256(block)); sum != frozenSum {
		t.Errorf("the ciphertext's SHA-256 is %s", sum)
	}
	if d.Decrypt(block, frozenNumber); !bytes.Equal(block, plain) {
		t.Error("the block does not decrypt")
	}
}

// FuzzUnwrap: whatever the key and the map say, the outcome is an error or the right data key.
func FuzzUnwrap(f *testing.F) {
	good := frozenVDI().Encryption
	for _, wrapped := range []string{good.Wrapped, "", "0", "xx", good.Wrapped[2:], "08" + good.Wrapped[2:]} {
		f.Add([]byte(frozenKey), wrapped)
	}
	f.Add(bytes.Repeat([]byte("\n"), 40), good.Wrapped)
	f.Fuzz(func(t *testing.T, secret []byte, wrapped string) {
		k, err := ParseKey(secret)
		if err != nil {
			return
		}
		x := *good
		x.Wrapped = wrapped
		intact := k.String() == good.Key && bytes.EqualFold([]byte(wrapped), []byte(good.Wrapped))
		if _, err := k.unwrap(&x); (err == nil) != intact {
			t.Errorf("intact: %v, error: %v", intact, err)
		}
	})
}

func BenchmarkBlock(b *testing.B) {
	d, block := NewDataKey(), make([]byte, 4096)
	for name, f := range map[string]func([]byte, uint64){"encrypt": d.Encrypt, "decrypt": d.Decrypt} {
		b.Run(name, func(b *testing.B) {
			b.SetBytes(int64(len(block)))
			b.ReportAllocs()
			for b.Loop() {
				f(block, 7)
			}
		})
	}
}

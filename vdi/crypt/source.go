package crypt

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/sheepdog-go/sheepdog/cluster/client"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// credentialPrefix begins the names of the systemd credentials that are keys.
const credentialPrefix = "sheep-key"

// Source says where keys come from. The first field that is set counts. A Source reads its keys
// anew for each encrypted disk, and never for a plain one.
type Source struct {
	Path        string // a file with a key, or a directory of such files
	Command     string // a shell command that prints a key
	Credentials string // systemd's directory of credentials
}

// String names the source in messages. It leaves the command out, which may hold a secret.
func (s Source) String() string {
	switch {
	case s.Path != "":
		return s.Path
	case s.Command != "":
		return "the key command"
	}
	return filepath.Join(s.Credentials, credentialPrefix+"*")
}

// Unlock implements client.Keys.
func (s Source) Unlock(ctx context.Context, v *state.VDI) (client.Cipher, error) {
	if v.Encryption == nil {
		return nil, nil
	}
	_, d, err := s.Find(ctx, v)
	if err != nil {
		return nil, err
	}
	return d, nil
}

// Find finds the key of an encrypted VDI by its fingerprint, and unwraps the data key.
func (s Source) Find(ctx context.Context, v *state.VDI) (*Key, *DataKey, error) {
	return s.find(v.Encryption, func() ([]*Key, error) { return s.read(ctx, v.Name, v.Encryption.Key) })
}

// Unwrapper returns a function that unwraps data keys, like Find. It reads the source only once,
// which may be a pipe. A key command gets the fingerprint of the first call.
func (s Source) Unwrapper(ctx context.Context) func(*state.Encryption) (*DataKey, error) {
	var once sync.Once
	var keys []*Key
	var unread error
	return func(x *state.Encryption) (*DataKey, error) {
		_, d, err := s.find(x, func() ([]*Key, error) {
			once.Do(func() { keys, unread = s.read(ctx, "", x.Key) })
			return keys, unread
		})
		return d, err
	}
}

func (s Source) find(x *state.Encryption, read func() ([]*Key, error)) (*Key, *DataKey, error) {
	if x.Cipher != cipherName || x.Wrap != wrapName {
		return nil, nil, fmt.Errorf("it is encrypted with %s and %s: use a newer release that supports these", x.Cipher, x.Wrap)
	}
	keys, err := read()
	for _, k := range keys {
		if k = k.as(x.Key); k != nil {
			d, err := k.unwrap(x)
			return k, d, err
		}
	}
	switch {
	case err != nil:
	case len(keys) == 1:
		err = fmt.Errorf("wrong key: %s gives key %s", s, keys[0])
	default:
		err = fmt.Errorf("none of the %d keys in %s matches", len(keys), s)
	}
	return nil, nil, fmt.Errorf("it is encrypted with key %s: %w", x.Key, err)
}

// Key returns the source's only key, for a disk that is to get it.
func (s Source) Key(ctx context.Context, disk string) (*Key, error) {
	keys, err := s.read(ctx, disk, "")
	if err != nil {
		return nil, err
	}
	if len(keys) != 1 {
		return nil, fmt.Errorf("%s holds %d keys: name the file of one", s, len(keys))
	}
	if s.Path == "" && s.Command != "" { // a command that makes keys up would lock the disk for ever
		again, err := run(ctx, s.Command, disk, keys[0].fingerprint)
		if err != nil {
			return nil, err
		}
		if again.fingerprint != keys[0].fingerprint {
			return nil, errors.New("the key command prints a different key each time: it must print a stored one")
		}
	}
	return keys[0], nil
}

// read returns the keys that it could read, and the first error.
func (s Source) read(ctx context.Context, disk, fingerprint string) ([]*Key, error) {
	if s == (Source{}) {
		return nil, errors.New("no key was given: use --key-file or --key-command")
	}
	// A limit of 0 would not stop core dumps that go to a pipe, as systemd's do.
	if err := unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0); err != nil {
		return nil, fmt.Errorf("disable core dumps: %w", err)
	}
	var k *Key
	var err error
	switch {
	case s.Path != "":
		if st, err := os.Stat(s.Path); err == nil && st.IsDir() {
			return readDir(ctx, s.Path, "")
		}
		k, err = readFile(ctx, s.Path)
	case s.Command != "":
		k, err = run(ctx, s.Command, disk, fingerprint)
	default:
		return readDir(ctx, s.Credentials, credentialPrefix)
	}
	if err != nil {
		return nil, err
	}
	return []*Key{k}, nil
}

// readDir reads the files whose names have a prefix. A bad file does not hide the others.
func readDir(ctx context.Context, dir, prefix string) (keys []*Key, first error) {
	entries, first := os.ReadDir(dir)
	for _, e := range entries {
		file := filepath.Join(dir, e.Name())
		if st, err := os.Stat(file); !strings.HasPrefix(e.Name(), prefix) || err == nil && !st.Mode().IsRegular() {
			continue
		}
		if k, err := readFile(ctx, file); err == nil {
			keys = append(keys, k)
		} else if first == nil {
			first = err
		}
	}
	return keys, first
}

// readFile reads a file, or a pipe until ctx ends. It does not wait for a pipe's writer to come.
func readFile(ctx context.Context, file string) (*Key, error) {
	f, err := os.OpenFile(file, os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("read the key: %w", err)
	}
	defer f.Close()
	defer context.AfterFunc(ctx, func() { f.Close() })()
	k, err := readKey(f)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	return k, nil
}

func readKey(r io.Reader) (*Key, error) {
	secret, err := io.ReadAll(io.LimitReader(r, keyBytesMax+1))
	defer clear(secret)
	if err != nil {
		return nil, err
	}
	return ParseKey(secret)
}

package main

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/vdi/crypt"
)

// keySecret is the entry of a Secret that new volumes are encrypted with. Every entry whose name
// begins with it may open a volume, so that a key can be changed.
const keySecret = "key"

// encryptedSectorBytes is the cipher's block. A shared VDI takes no smaller writes.
const encryptedSectorBytes = 4096

// sectorOf is the sector size of a volume's device. The volume's size is a multiple of it.
func sectorOf(encrypted bool) int64 {
	if encrypted {
		return encryptedSectorBytes
	}
	return sectorBytes
}

// keyOfNewVolume returns nil for a plain volume.
func keyOfNewVolume(encrypted bool, secrets map[string]string) (*crypt.Key, error) {
	secret, given := secrets[keySecret]
	switch {
	case given && !encrypted:
		return nil, invalid("the Secret has a key, but the parameter encrypted is not true")
	case !encrypted:
		return nil, nil
	case !given:
		return nil, invalid("an encrypted volume needs a provisioner Secret with the entry %q", keySecret)
	}
	key, err := crypt.ParseKey([]byte(secret))
	if err != nil {
		return nil, invalid("the entry %q of the Secret: %v", keySecret, err)
	}
	return key, nil
}

// keyDir holds the keys of a staged volume. The next driver needs them to serve the device again,
// and the orchestrator does not send them twice.
func (dir stages) keyDir(volume string) string {
	return filepath.Join(string(dir), safeName(volume)+".keys")
}

// saveKeys fails unless a key opens the volume. It also refuses a plain volume that comes with a
// key, because its user expects encryption.
func (dir stages) saveKeys(ctx context.Context, v vdi, secrets map[string]string) error {
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(secrets)), func(name string) bool { return !strings.HasPrefix(name, keySecret) })
	switch _, given := secrets[keySecret]; {
	case v.Encryption == nil && given:
		return status.Errorf(codes.FailedPrecondition, "volume %q is not encrypted, but its Secret has a key", v.Name)
	case v.Encryption == nil:
		return nil
	case len(names) == 0:
		return status.Errorf(codes.FailedPrecondition, "volume %q is encrypted: it needs a node-stage Secret with the entry %q", v.Name, keySecret)
	}
	keys := dir.keyDir(v.Name)
	if err := os.RemoveAll(keys); err != nil {
		return err
	}
	if err := os.Mkdir(keys, 0o700); err != nil {
		return err
	}
	for i, name := range names {
		if err := os.WriteFile(filepath.Join(keys, fmt.Sprint(i)), []byte(secrets[name]), 0o600); err != nil {
			return err
		}
	}
	if _, _, err := (crypt.Source{Path: keys}).Find(ctx, &state.VDI{Name: v.Name, Encryption: v.Encryption}); err != nil {
		return status.Errorf(codes.FailedPrecondition, "the Secret does not open volume %q: %v", v.Name, err)
	}
	return nil
}

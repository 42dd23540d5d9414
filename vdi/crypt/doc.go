// Package crypt has the keys and the cipher of encrypted disks.
//
//	Source ──gives──▶ Key ──unwraps──▶ DataKey ──encrypts──▶ blocks
//	a file, a command,                 random; the agreed map and backups
//	systemd's credentials              hold it wrapped (state.Encryption)
//
// # The stored format
//
// derive(secret, purpose, n) is n bytes of HKDF-SHA-256 without a salt, whose info is "sheepdog "
// and the purpose. Bytes in a state.Encryption are hexadecimal.
//
//	data key  32 random bytes
//	a block   Adiantum (XChaCha12, AES-256) over 4096 bytes, with the key
//	          derive(data key, "blocks", 32). The tweak is the block's number within the disk:
//	          8 bytes, little-endian.
//	DataKey   derive(data key, "data key fingerprint", 16)
//	Key       derive(key, "key fingerprint", 8)
//	Wrapped   12 random bytes of nonce, then the data key under AES-256-GCM with the key
//	          derive(key, "wrap", 32). The cipher's name is the additional data.
//
// The tweak names neither the VDI nor the cluster. So blocks stay valid when snapshots are merged,
// cloned or restored elsewhere.
//
// # What it does not do
//
// It does not authenticate blocks, and it does not stretch passwords. It does no I/O on disks:
// cluster/client/crypt.go cuts requests into blocks.
package crypt

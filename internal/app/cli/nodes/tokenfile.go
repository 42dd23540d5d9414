package nodes

import (
	"bytes"
	"io"
	"os"

	"github.com/sheepdog-go/sheepdog/cluster/access"
)

// updateTokenFile puts the fingerprint of the cluster's new authority into the file of a token, so
// that later programs no longer trust the old one. The token works without that, so a file that
// cannot be written stays as it is. The fingerprint is overwritten in place, which keeps the file's
// owner, mode and links, and never leaves it without the secret.
func updateTokenFile(token *access.Token, authority string) {
	info, err := os.Stat(token.File)
	if err != nil || !info.Mode().IsRegular() || info.Mode()&0o200 == 0 || len(authority) != len(token.Authority) {
		return
	}
	f, err := os.OpenFile(token.File, os.O_RDWR, 0)
	if err != nil {
		return
	}
	defer f.Close()
	text, _ := io.ReadAll(io.LimitReader(f, tokenBytesMax))
	// The file may have got another token, or a newer authority, since it was read.
	_, rest, _ := bytes.Cut([]byte(token.Text()), []byte("."))
	if at := bytes.Index(text, rest); at >= 0 {
		f.WriteAt([]byte(authority), int64(at))
	}
}

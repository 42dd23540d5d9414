package archive

import (
	"bytes"
	"errors"
	"hash/crc32"
	"strconv"
	"testing"

	"github.com/sheepdog-go/sheepdog/vdi/backup"
)

func TestDamagedCatalogIsRefused(t *testing.T) {
	b, _ := (&catalog{VDIs: []entry{{Name: "vm"}}}).encode()
	if c, err := parseCatalog(b); err != nil || c.VDIs[0].Name != "vm" {
		t.Fatal(c, err)
	}
	if _, err := parseCatalog(bytes.Replace(b, []byte(`"vm"`), []byte(`"wm"`), 1)); !errors.Is(err, backup.ErrDamaged) {
		t.Errorf("a changed name: %v", err)
	}
	if _, err := parseCatalog(bytes.Replace(b, []byte(`"format":1`), []byte(`"format":2`), 1)); !errors.Is(err, backup.ErrNewer) {
		t.Errorf("a later format: %v", err)
	}
}

// FuzzCatalog supplies the right checksum, so that it reaches the content.
func FuzzCatalog(f *testing.F) {
	f.Add(`{"vdis":[{"name":"vm","ids":["c/7"]}],"configs":[{"settings":{"scrub-speed":"1"}}]}`)
	f.Add(`{"configs":[null]}`)
	f.Add(`null`)
	f.Fuzz(func(t *testing.T, content string) {
		sum := strconv.FormatUint(uint64(crc32.Checksum([]byte(content), castagnoli)), 10)
		if c, err := parseCatalog([]byte(`{"format":1,"crc32c":` + sum + `,"catalog":` + content + `}`)); err == nil {
			c.configAt(Latest)
			it := &Item{Name: "vm"}
			c.deleted(it, c.finder()(it), Latest)
		}
	})
}

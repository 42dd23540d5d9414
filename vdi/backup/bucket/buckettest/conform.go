package buckettest

import (
	"errors"
	"io/fs"
	"testing"
	"time"

	"github.com/sheepdog-go/sheepdog/vdi/backup/bucket"
)

// Conform checks the promises of bucket.Store on an empty store. If locking is true, the store must
// have versions and object lock.
func Conform(t *testing.T, s bucket.Store, locking bool) {
	ctx := t.Context()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	list := func(prefix string) []bucket.Object {
		t.Helper()
		objects, err := s.List(ctx, prefix)
		must(err)
		return objects
	}
	version, err := s.Put(ctx, "a/one", []byte("0123456789"), time.Time{})
	must(err)
	_, err = s.Put(ctx, "b/empty", nil, time.Time{})
	must(err)
	for want, r := range map[string][2]int64{"0123456789": {0, 0}, "0": {0, 1}, "234": {2, 3}, "89": {8, 5}, "": {20, 5}} {
		if got, err := s.Get(ctx, "a/one", version, r[0], r[1]); err != nil || string(got) != want {
			t.Errorf("range %v: %q, %v", r, got, err)
		}
	}
	if _, err := s.Get(ctx, "a/none", "", 0, 0); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing object: %v", err)
	}
	found := list("a/o")
	if len(found) != 1 || found[0].Key != "a/one" || found[0].Size != 10 || found[0].Modified.IsZero() {
		t.Fatalf("listed: %+v", found)
	}
	until := time.Now().Add(time.Hour).Truncate(time.Second)
	if err := s.Lock(ctx, "a/one", version, until); (err == nil) != locking {
		t.Fatalf("lock: %v", err)
	}
	empty := list("b/")[0]
	must(s.Delete(ctx, empty.Key, empty.Version))
	must(s.Delete(ctx, empty.Key, empty.Version))
	if found := list("b/"); len(found) > 0 {
		t.Errorf("listed after its deletion: %+v", found)
	}
	if !locking {
		return
	}
	must(s.Lock(ctx, "a/one", version, until.Add(time.Hour)))
	must(s.Lock(ctx, "a/one", version, until))
	if err := s.Delete(ctx, "a/one", version); !errors.Is(err, bucket.ErrLocked) {
		t.Errorf("delete a locked version: %v", err)
	}
	second, err := s.Put(ctx, "a/one", []byte("other"), until)
	must(err)
	if err := s.Delete(ctx, "a/one", second); !errors.Is(err, bucket.ErrLocked) {
		t.Errorf("delete a version that was locked by Put: %v", err)
	}
	must(s.Delete(ctx, "a/one", ""))
	if found := list("a/"); len(found) != 3 || found[0].Version != version || found[1].Version != second || !found[2].DeleteMarker {
		t.Errorf("versions: %+v", found)
	}
	if got, err := s.Get(ctx, "a/one", version, 0, 0); err != nil || string(got) != "0123456789" {
		t.Errorf("a hidden version: %q, %v", got, err)
	}
}

package mirror

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

func TestSiteBelowTheOldestLevelIsRefused(t *testing.T) {
	for answer, want := range map[string]error{
		`{"cluster":"c","sets":[],"level":11}`: nil,
		`{"cluster":"c","sets":[],"level":10}`: errOldSite,
		`{"cluster":"c","sets":[]}`:            errOldSite, // release 0.3
	} {
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			fmt.Fprint(w, answer)
		}))
		site := NewSite([]string{node.Listener.Addr().String()}, func(addr string) (*manage.Client, error) {
			return manage.NewClientOn(wire.TCP{}, addr), nil
		})
		if _, err := site.mirrors(t.Context()); !errors.Is(err, want) {
			t.Errorf("%s: %v", answer, err)
		}
		site.Close()
		node.Close()
	}
}

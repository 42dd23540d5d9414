package main

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// TestLostAnswerIsNoRefusal: the answer to a command got lost, and the node refuses to hear it
// again. The first may have been done.
func TestLostAnswerIsNoRefusal(t *testing.T) {
	for lost, unknown := range map[int]bool{0: false, 1: true} {
		asked := 0
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if asked++; asked <= lost {
				panic(http.ErrAbortHandler)
			}
			w.WriteHeader(http.StatusInternalServerError)
			w.Write([]byte(`{"code":"failed","error":"nothing was changed"}`))
		}))
		a := manage.NewClient(strings.TrimPrefix(s.URL, "http://"))
		_, err := a.Do(t.Context(), state.Command{})
		if err == nil || errors.Is(err, manage.ErrOutcomeUnknown) != unknown {
			t.Errorf("%d answers lost: %v", lost, err)
		}
		a.Close()
		s.Close()
	}
}

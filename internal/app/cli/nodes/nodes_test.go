package nodes

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestChoose(t *testing.T) {
	node := func(h http.HandlerFunc) string {
		s := httptest.NewServer(h)
		t.Cleanup(s.Close)
		return s.Listener.Addr().String()
	}
	serving := node(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"self":{"lease":true}}`) })
	cutOff := node(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"self":{}}`) })
	frozen := node(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	stranger, other := node(http.NotFound), node(http.NotFound)
	for _, list := range [][]string{{stranger, serving}, {frozen, serving}, {cutOff, serving}, {stranger, cutOff}} {
		if got, err := Choose(t.Context(), list); got != list[1] || err != nil {
			t.Errorf("Choose(%v) = %s, %v; want the second", list, got, err)
		}
	}
	_, err := Choose(t.Context(), []string{stranger, other})
	if err == nil || !strings.Contains(err.Error(), stranger) || !strings.Contains(err.Error(), other) {
		t.Errorf("the error does not name both: %v", err)
	}
}

var configs = map[string]Config{
	"":                          {Own: Loopback},
	"#SHEEP_OPTIONS=--listen a": {Own: Loopback},
	"SHEEP_OPTIONS=--listen a:7001 --join b,c:7950":           {Own: "a:7001", Peers: "b:7001,c:7001", Dir: defaultDir},
	"SHEEP_OPTIONS=\"--listen=a\n  --join b\"\n":              {Own: "a:7000", Peers: "b:7000", Dir: defaultDir},
	"SHEEP_OPTIONS=--zone z \\\n --listen [fd00::1]:7000\r\n": {Own: "[fd00::1]:7000", Dir: defaultDir},
	"SHEEP_OPTIONS=--listen 0.0.0.0:7000 --advertise a":       {Own: "a:7000", Dir: defaultDir},
	"SHEEP_OPTIONS=--listen a\nSHEEP_DIRS=/a,/b":              {Own: "a:7000", Dir: "/a"},
	"SHEEP_OPTIONS=--listen a\nSHEEP_OPTIONS=--listen b":      {Own: "b:7000", Dir: defaultDir},
	"SHEEP_ADDRESS='b,c'\nSHEEP_OPTIONS=--listen a":           {Own: "b,c"},
}

func TestConfig(t *testing.T) {
	for text, want := range configs {
		if got := parseConfig(text); got != want {
			t.Errorf("%q: got %v, want %v", text, got, want)
		}
	}
}

func FuzzConfig(f *testing.F) {
	for text := range configs {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if parseConfig(text).Own == "" {
			t.Errorf("%q names no node", text)
		}
	})
}

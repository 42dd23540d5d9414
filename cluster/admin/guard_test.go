package admin

import (
	"fmt"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"
)

// A new route is for nodes alone, and fails here until it has a need and the manual names it.
func TestEveryRouteHasARight(t *testing.T) {
	page, err := os.ReadFile("../../docs/reference/rights.md")
	if err != nil {
		t.Fatal(err)
	}
	routes := (&Server{metrics: http.NotFoundHandler()}).routes()
	for _, rt := range routes {
		row := fmt.Sprintf("| `%s` | %s |", strings.TrimSuffix(rt.pattern, "{$}"), rt.need)
		if rt.need == 0 {
			t.Errorf("%s does not say who may use it", rt.pattern)
		} else if !strings.Contains(string(page), row) {
			t.Errorf("rights.md lacks the row %s", row)
		}
	}
	if rows := regexp.MustCompile("(?m)^\\| `[A-Z]+ /").FindAll(page, -1); len(rows) != len(routes) {
		t.Errorf("rights.md has %d routes, the server %d", len(rows), len(routes))
	}
}

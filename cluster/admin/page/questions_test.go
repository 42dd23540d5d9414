package page

import (
	"os"
	"regexp"
	"testing"
)

// A dialog shows the question of a route. Unless its call passes force on, no answer gets past it.
func TestDialogsPassTheAnswerOn(t *testing.T) {
	for _, c := range []struct{ file, method, route string }{
		{"vdis.js", "POST", "vdis/${name}/settings"},
		{"vdis.js", "POST", "vdis/${name}/undelete"},
		{"nodes.js", "PUT", "nodes/${node}/maintenance"},
	} {
		script, err := os.ReadFile("files/" + c.file)
		call := regexp.MustCompile(regexp.QuoteMeta(`call("`+c.method+"\", route`"+c.route+"`") + `.*, force \}\)`)
		if err != nil || !call.Match(script) {
			t.Errorf("%s: %s %s is called without force (%v)", c.file, c.method, c.route, err)
		}
	}
}

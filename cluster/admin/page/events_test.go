package page

import (
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/admin"
	"github.com/sheepdog-go/sheepdog/cluster/admin/admintest"
	"github.com/sheepdog-go/sheepdog/cluster/events"
	"github.com/sheepdog-go/sheepdog/cluster/manage"
)

func TestOnlyOperatorsSeeWhoOrderedAnEvent(t *testing.T) {
	node := admintest.New("127.0.0.1:7000").Node(0)
	if err := node.Format(t.Context(), manage.FormatRequest{Copies: 1, PGs: 4}); err != nil {
		t.Fatal(err)
	}
	o := &admin.Overview{Map: node.Map(), Log: []events.Entry{{Text: "VDI a was deleted", By: "alice"}, {Text: "User bob was created", Private: true}}}
	for viewer, sees := range map[admin.Viewer]bool{{}: true, {User: "o", Operates: true}: true, {User: "r"}: false} {
		var page strings.Builder
		err := html().Execute(&page, newView(o, listing{}, viewer))
		has := func(text string) bool { return strings.Contains(page.String(), text) }
		if err != nil || !has("VDI a was deleted") || has("by alice") != sees || has("bob") != sees {
			t.Errorf("%+v: %v in %s", viewer, err, &page)
		}
	}
}

package health

import (
	"strings"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func TestDamageAdviceNamesTheMirror(t *testing.T) {
	shop, web, unpaired := &state.MirrorSet{Name: "shop", Peer: "b"}, &state.MirrorSet{Name: "web", Peer: "b"}, &state.MirrorSet{Name: "new"}
	for want, sets := range map[string][]*state.MirrorSet{
		"`sheep cluster check`":      {unpaired},
		"`sheep mirror verify shop`": {unpaired, shop},
		"`sheep mirror verify SET`":  {shop, web},
	} {
		text := new(Facts{Map: &state.Map{Mirrors: sets}}).damageAdvice()[0].Text
		if !strings.HasPrefix(text[strings.Index(text, "`"):], want) || !strings.Contains(text, "`sheep cluster check`") {
			t.Errorf("the first command is not %s: %s", want, text)
		}
	}
}

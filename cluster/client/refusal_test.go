package client

import (
	"errors"
	"testing"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

func TestOnlyACurrentRefusalExplainsAWait(t *testing.T) {
	denied := &state.Error{Code: state.Denied, Text: "revoked"}
	for w, want := range map[*Watcher]bool{{why: denied}: true, {why: denied, good: "n1:7000"}: false, {why: errors.New("timeout")}: false} {
		c := Client{cfg: Config{Maps: w}}
		if got := c.refusal(); (got != nil) != want {
			t.Errorf("after %v, with the node %q: %v", w.why, w.good, got)
		}
	}
}

package manage

import (
	"cmp"
	"context"
	"encoding/json"
	"strings"
)

// Line is one line of the answer to a request with the parameter progress. The last line has the
// result or the error.
type Line struct {
	Progress *Step           `json:"progress,omitempty"`
	Warning  *Notice         `json:"warning,omitempty"`
	Result   json.RawMessage `json:"result,omitempty"`
	Error    *Error          `json:"error,omitempty"`
}

// Stream is Call for a long operation that runs on the node. Its progress and warnings go to o.
func (c *Client) Stream(ctx context.Context, o Observer, method, path string, body, v any) error {
	separator := "?"
	if strings.Contains(path, "?") {
		separator = "&"
	}
	r, err := c.do(ctx, method, path+separator+"progress=1", body)
	if err != nil {
		return err
	}
	defer r.Close()
	for lines := json.NewDecoder(r); ; {
		var l Line
		switch err := lines.Decode(&l); {
		case err != nil:
			return &ConnError{c.addr, cmp.Or(context.Cause(ctx), err)}
		case l.Error != nil:
			return l.Error
		case l.Result != nil:
			return json.Unmarshal(l.Result, v)
		case l.Progress != nil && o.Progress != nil:
			o.Progress(*l.Progress)
		case l.Warning != nil && o.Warn != nil:
			o.Warn(*l.Warning)
		}
	}
}

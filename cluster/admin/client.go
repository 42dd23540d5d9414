package admin

import "github.com/sheepdog-go/sheepdog/cluster/manage"

// Client calls the API. It is in package manage, which links neither Prometheus nor the OpenAPI
// generator.
type Client = manage.Client

// NewClient is [manage.NewClient].
func NewClient(addr string) *Client { return manage.NewClient(addr) }

package node

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/sheepdog-go/sheepdog/cluster/balance"
	"github.com/sheepdog-go/sheepdog/cluster/stall"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/cluster/wire"
)

// queryRoom asks a node for which jobs wait for the room on its drives.
func (n *Node) queryRoom(ctx context.Context, id state.NodeID, q stall.Query) (room []int64, err error) {
	body, _ := json.Marshal(q)
	to := n.Map().Node(id)
	if to == nil {
		return nil, fmt.Errorf("node %d is unknown", id)
	}
	h, body, err := n.port.peers.Do(ctx, to.Addr, wire.Header{Kind: wire.KindDrives}, body)
	if err != nil || h.Status != wire.StatusOK { // a refusal is a sign of life too
		return nil, err
	}
	r, err := balance.ParseReport(body)
	if err != nil {
		return nil, err
	}
	for _, d := range r.Drives {
		room = append(room, d.Room)
	}
	return room, nil
}

// answerQuery answers a wire.KindDrives with a query. Its report has only the room of each drive.
func (k *control) answerQuery(body []byte) (wire.Status, []byte) {
	q, err := stall.ParseQuery(body)
	if err != nil {
		return wire.StatusInvalid, []byte(err.Error())
	}
	r := balance.Report{Member: k.n.Self()}
	for _, room := range k.n.engine.AnswerQuery(q) {
		r.Drives = append(r.Drives, balance.Drive{Room: min(room, balance.BytesMax)})
	}
	body, _ = json.Marshal(r)
	return wire.StatusOK, body
}

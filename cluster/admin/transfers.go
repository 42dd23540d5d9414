package admin

import "github.com/sheepdog-go/sheepdog/cluster/state"

func transfersOf(m *state.Map) (list []Transfer) {
	for _, t := range m.Transfers {
		list = append(list, DescribeTransfer(m, t))
	}
	return list
}

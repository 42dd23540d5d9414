package shard

import "testing"

func TestTwoCutsLeadToPages(t *testing.T) {
	for _, whole := range []Piece{{0, maxBytes}, {1, maxBytes - 1}, {PageData - 1, 2}, {5000, 300_000}} {
		next := whole.Off
		for _, p := range Pieces(whole.Off, whole.Len) {
			pages := Pieces(p.Off, p.Len)
			if pages == nil {
				pages = []Piece{p}
			}
			for _, page := range pages {
				if page.Off != next || page.Len < 1 || page.Off/PageData != (page.Off+page.Len-1)/PageData {
					t.Fatalf("%v: %v is no page that begins at %d", whole, page, next)
				}
				next += page.Len
			}
		}
		if next != whole.Off+whole.Len {
			t.Errorf("%v: the pieces end at %d", whole, next)
		}
	}
}

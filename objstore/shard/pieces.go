package shard

// PageData is how many bytes of a shard share a checksum. A bad sector spoils one such page. Pages
// begin at the same offsets in all shards.
const PageData = pageData

// piecesMax is into how many pieces a range is cut. Two cuts lead from the largest read to its
// pages, which matters because a drive may take seconds for each read of a bad sector.
const piecesMax = 33

// Piece is a range of a shard.
type Piece struct{ Off, Len int }

// Pieces cuts a range at the borders of pages, for a reader that looks for the good pages of a
// corrupt shard. It returns nil for a range within one page.
func Pieces(off, n int) (list []Piece) {
	end := off + n
	pages := (end-1)/pageData - off/pageData + 1
	if pages < 2 {
		return nil
	}
	for step := (pages + piecesMax - 1) / piecesMax; off < end; {
		next := min(end, (off/pageData+step)*pageData)
		list, off = append(list, Piece{off, next - off}), next
	}
	return list
}

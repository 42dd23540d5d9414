package wire

// Request is a client's request to a primary: KindRead, KindWrite, KindZero, KindTrim, KindFlush,
// KindExtents or KindVacant. It is the same whether it came by a connection or from a client in the
// primary's own process, which needs no socket.
type Request struct {
	Kind  Kind
	Flags uint8 // those of IO requests, such as FlagFUA
	Group uint32
	Term  uint64 // the group's, as the client knows it: fences
	IO    IO     // CRCs must stay valid until the answer

	// Client and Epoch name the client's connection (R15). The primary refuses requests of
	// connections that a newer one of the same client has superseded.
	Client string
	Epoch  uint64
	// Crossed says that the request came by a connection, on whose way bytes may change: the
	// primary compares a write's data with its checksums.
	Crossed bool

	// Data is the payload of a write. The primary retains Owner for as long as it needs the bytes.
	Data  []byte
	Owner Holder
	// Dst takes the bytes of a read; len(Dst) == IO.Len. KindVacant: it takes Vacant.Bits.
	Dst []byte

	// The outcome, valid when To.Answered is called.
	Status  Status
	Message string // a sentence, where the status alone does not say what was wrong
	// Done is a write's number. If the status sends the client to a newer map (NotPrimary,
	// ReadOnly, Fenced, OldTerm, Behind), Done.Index is that map's index. KindVacant: Vacant.Index.
	Done    Done
	Extents []Extent // KindExtents; appended to what the slice's capacity offers
	// Mark is where the log stood when a read with FlagMark was answered. For ReadOwn the client
	// sets it.
	Mark Mark

	// To is told the outcome, exactly once, without any lock held.
	To Answerer

	// Hold is for the primary's own use while the request is under way.
	Hold any
	// Turn, if the primary has set it, is completed when the request no longer needs its tenant's
	// turn.
	Turn interface{ Complete(*Batch) }
	// Came is when the primary got the request, by its own clock. Whoever sends the request again
	// sets it to 0.
	Came int64
}

// Answerer is told that a request has its outcome. It may submit more to b, which its caller ends.
type Answerer interface {
	Answered(r *Request, b *Batch)
}

// Complete passes the outcome on. So a Request is its own Completer.
func (r *Request) Complete(b *Batch) {
	r.EndTurn(b)
	r.To.Answered(r, b)
}

// EndTurn has b complete the request's Turn, if it has one.
func (r *Request) EndTurn(b *Batch) {
	if r.Turn != nil {
		b.Complete(r.Turn)
		r.Turn = nil
	}
}

// Submitter is a primary in the same process. Submit does not block. What it needs done is in b,
// which its caller ends.
type Submitter interface {
	Submit(r *Request, b *Batch)
}

// Finder is a Submitter that can say what its unanswered requests wait for: one line for each group
// with requests that f picks.
type Finder interface {
	Find(f func(*Request) bool) []string
}

// WantsWorking reports whether the request has FlagWorking.
func (r *Request) WantsWorking() bool {
	return r.Flags&FlagWorking != 0 && (r.Kind == KindRead || r.Kind == KindExtents || r.Kind == KindVacant)
}

package simulation

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/sheepdog-go/sheepdog/tests/world"
)

// importNow runs an import with its own guest and fillers among the faults. A request may fail as
// those of other clients do, which ends the import. But no read may return wrong data.
func (w *sim) importNow(r *rand.Rand) {
	<-w.desks
	defer func() { w.desks <- struct{}{} }()
	ctx, cancel := context.WithTimeout(w.Ctx, 3*time.Minute)
	defer cancel()
	model := world.FillModel{Name: w.name("fill", w.clients.Add(1)), Rand: r, Encryption: w.encryptionFor(false), Keys: w.keys(), Code: w.codeFor()}
	err := model.Run(ctx, w.World)
	w.event("the import %s ends: %v", model.Name, err)
	switch {
	case err == nil:
		w.seen.add(filling)
	case errors.Is(err, world.ErrWrongData):
		w.mu.Lock()
		defer w.mu.Unlock()
		w.misfilled = errors.Join(w.misfilled, err)
	default:
		w.seen.add("fill: an import was broken off")
	}
}

// judgeImports reports wrong data, unless an operator has given flushed writes up.
func (w *sim) judgeImports() {
	if w.misfilled != nil && !w.fellBack() {
		w.t.Error(w.misfilled)
	}
}

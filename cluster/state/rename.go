package state

// RenameVDI gives a disk another name, with all its snapshots, also while clients have it open.
// What they have open is known by a Ref.
type RenameVDI struct {
	Name, New string
	// Filled is the identity of a disk that was filled under its RestoringName. Without it such a
	// disk keeps its name, because it may be incomplete.
	Filled uint64 `json:",omitempty"`
}

func (e *edit) renameVDI(c *RenameVDI) *Error {
	v := e.m.Working(c.Name)
	_, restoring := cutRestoring(c.Name)
	switch err := CheckName(c.New); {
	case err != nil:
		return asError(err)
	case v == nil:
		return refuse(Missing, textNoVDI)
	case restoring && c.Filled != v.Identity():
		return refuse(Busy, "%s is being restored", c.Name)
	case e.m.Working(c.New) != nil:
		return refuse(Exists, textExists)
	case v.idle() != nil:
		return v.idle()
	}
	if err := e.keepsRights(c); err != nil {
		return err
	}
	if !incomplete(c.Name) {
		e.rememberName(v)
	}
	e.rename(c.Name, c.New)
	e.res.Vid = v.Vid
	moved := TenantOf(c.Name) != TenantOf(c.New)
	if moved && e.m.AtLevel(12) { // its last tenant could have put any name there
		e.forgetNames(e.m.Working(c.New), func(string) bool { return true })
	}
	if incomplete(c.Name) || moved {
		return e.giveDefaults(c.New)
	}
	e.succeedMember(c.New)
	return nil
}

// rename gives a working VDI, and all that belongs to it, a name that no other working VDI has.
func (e *edit) rename(from, to string) {
	e.moveOutlived(to)
	var mine []*VDI
	for _, a := range e.m.Chain(e.m.Working(from).Vid) { // also deleted states in between
		if w := e.m.VDI(a.Vid); w.Name == from && w.State != Frozen {
			mine = append(mine, w)
		}
	}
	e.setName(mine, to)
	e.moveDisk(from, to)
}

// moveDisk moves the snapshots and the trash of a disk to a name that has none.
func (e *edit) moveDisk(from, to string) {
	e.setName(e.m.Snapshots(from), to)
	e.moveTrash(from, to)
}

func (e *edit) setName(list []*VDI, name string) {
	for _, v := range list {
		v = e.vdi(v.Vid)
		v.Name = name
		e.putVDI(v)
	}
}

// Disk is the working VDI of the disk with this identity, nil if the disk is gone. It had this name
// when it was last looked at, and may have another one by now. Then the result may be another VDI
// that shares the identity; Find tells them apart.
func (m *Map) Disk(name string, identity uint64) *VDI {
	return m.Find(Ref{Name: name, Identity: identity})
}

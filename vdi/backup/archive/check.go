package archive

import "context"

// Checker reads backups and verifies their checksums.
type Checker struct {
	Part     Part
	Catalogs bool              // also check the catalogs and the archive's identity
	Report   Report            // may be nil
	Warn     func(text string) // is told of what need not be damage
}

// Checked is the result of a check.
type Checked struct {
	Backups int   // without parents
	Bytes   int64 // with them
	Broken  []error
}

// Check reads folders and their parents. Damage is part of the result, and no error.
func (c Checker) Check(ctx context.Context, a Archive, folders []*Folder) (found Checked, err error) {
	all, err := a.Folders()
	if b, ok := a.(*Bucket); ok && err == nil {
		b.Progress, err = c.Report, b.WarnOfOrphans(ctx, c.Warn)
	}
	if err != nil {
		return found, err
	}
	for _, f := range withParents(all, folders) {
		broken, err := a.Check(ctx, f.Key, c.Part, func(p *Point) {
			if found.Bytes += p.Bytes; !f.isParent() {
				found.Backups++
			}
		})
		if err != nil {
			return found, err
		}
		found.Broken = append(found.Broken, WithRemedy(a, f, broken)...)
	}
	if !c.Catalogs {
		return found, nil
	}
	broken, err := CheckCatalogs(ctx, a, all)
	found.Broken = append(found.Broken, broken...)
	return found, err
}

package trust

// CheckSaved checks a Config.Saved that had no checksum: it must pass decode, and its key must be
// usable.
func CheckSaved(saved []byte, decode func([]byte, any) error) error {
	var r record
	if err := decode(saved, &r); err != nil {
		return err
	}
	_, err := new(Member).hold(r)
	return err
}

package crypt

// Derive returns a secret key of 32 bytes for a purpose other than a VDI's blocks. Different
// purposes give independent keys.
func (d *DataKey) Derive(purpose string) []byte { return derive(d.secret, "derived "+purpose, 32) }

package main

// omissions are the settings that a restore could not give its VDIs. The restore continues, since
// the data matters most, and fails at its end.
type omissions struct {
	s   *shell
	any bool
}

func (o *omissions) add(text string) {
	o.any = true
	o.s.backupWarning(text)
}

func (o *omissions) err() error {
	if !o.any {
		return nil
	}
	return &coded{exitFailed, "The data is restored, but not the settings that the warnings name: set them once their cause is gone"}
}

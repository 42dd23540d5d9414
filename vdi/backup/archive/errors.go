package archive

import (
	"fmt"
	"io/fs"
)

// kindError matches an error such as fs.ErrNotExist, without showing its text.
type kindError struct {
	error
	kind error
}

func (e *kindError) Unwrap() []error { return []error{e.error, e.kind} }

func missingf(format string, args ...any) error {
	return &kindError{fmt.Errorf(format, args...), fs.ErrNotExist}
}

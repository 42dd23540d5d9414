package manage

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"syscall"

	"github.com/sheepdog-go/sheepdog/cluster/state"
)

// Error is a failed operation, in a form that travels over HTTP.
type Error struct {
	Code   string `json:"code" description:"the kind of error, such as missing or busy"`
	Text   string `json:"error"`
	Reason Reason `json:"reason,omitempty" description:"the exact cause, where a caller can act on it"`
	Advice string `json:"advice,omitempty" description:"what an HTTP caller can do about it"`
}

// Reason names the cause of an error or a notice. Texts in this package mention no flag and no
// route: each front end looks up its own advice by the reason.
type Reason string

const (
	// BadRequest is a request that is wrong whatever the state of the cluster is.
	BadRequest Reason = "bad-request"
	// NeedsUpgrade is a request that the cluster's level does not have yet.
	NeedsUpgrade Reason = "needs-upgrade"
)

// NoRoute is the code for a request that the node's release does not know.
const NoRoute = "no-route"

func (e *Error) Error() string { return e.Text }

// Unwrap lets errors.Is find the standard kind behind the code.
func (e *Error) Unwrap() error {
	for _, k := range kinds {
		if k.code == e.Code {
			return k.err
		}
	}
	return nil
}

// ErrNoAnswer stands for a cluster that could not agree in time.
var ErrNoAnswer = errors.New("no response in time")

// ErrUnconfirmed says that an operation stopped at its question, and changed nothing.
var ErrUnconfirmed = errors.New("not confirmed")

// kinds maps codes to the errors they stand for and to HTTP's status codes. Order matters when an
// error is many things: the first counts.
var kinds = []struct {
	code string
	err  error
	http int
}{
	{"unformatted", state.ErrUnformatted, http.StatusConflict},
	{"formatted", state.ErrFormatted, http.StatusConflict},
	{"stale", state.ErrStale, http.StatusConflict},
	{"changed", state.ErrChanged, http.StatusPreconditionFailed},
	{"unconfirmed", ErrUnconfirmed, http.StatusConflict},
	{"wrong", state.ErrWrong, http.StatusConflict},
	{"exists", fs.ErrExist, http.StatusConflict},
	{"missing", fs.ErrNotExist, http.StatusNotFound},
	{"busy", syscall.EBUSY, http.StatusLocked},
	{"full", syscall.ENOSPC, http.StatusInsufficientStorage},
	{"invalid", fs.ErrInvalid, http.StatusBadRequest},
	{"unauthenticated", ErrUnauthenticated, http.StatusUnauthorized},
	{"refused", fs.ErrPermission, http.StatusForbidden},
	{"timeout", ErrNoAnswer, http.StatusGatewayTimeout},
	{"starting", ErrStarting, http.StatusServiceUnavailable},
}

// Encode returns err as it travels, and its HTTP status.
func Encode(err error) (*Error, int) {
	e := &Error{Code: "failed", Text: err.Error(), Reason: ReasonOf(err)}
	for _, k := range kinds {
		if errors.Is(err, k.err) {
			e.Code = k.code
			return e, k.http
		}
	}
	return e, http.StatusInternalServerError
}

// ReasonOf returns the reason of an error, or "".
func ReasonOf(err error) Reason {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Reason
	}
	if e, ok := errors.AsType[*state.Error](err); ok && e.Code == state.OverQuota {
		return OverQuota
	}
	return ""
}

// Refuse returns an error that wraps a standard kind, such as fs.ErrExist, without that kind's
// text. reason may be "".
func Refuse(kind error, reason Reason, format string, args ...any) error {
	e, _ := Encode(kind)
	e.Text, e.Reason = fmt.Sprintf(format, args...), reason
	return e
}

// Malformed refuses a request with the reason BadRequest.
func Malformed(format string, args ...any) error {
	return Refuse(fs.ErrInvalid, BadRequest, format, args...)
}

// malformed gives the error of a check the reason BadRequest. err may be nil.
func malformed(err error) error {
	if err == nil {
		return nil
	}
	return Malformed("%v", err)
}

// ErrOutcomeUnknown says that a command was sent and that its answer was lost.
var ErrOutcomeUnknown = errors.New("it may have been done: look before you try again")

// ConnError says that a node could not be asked at all.
type ConnError struct {
	Addr string
	Err  error
}

func (e *ConnError) Error() string {
	return fmt.Sprintf("failed to connect to %s: %v", e.Addr, rootCause(e.Err))
}
func (e *ConnError) Unwrap() error { return e.Err }

// rootCause strips what net/http and net put around the one thing people want to read.
func rootCause(err error) error {
	var errno syscall.Errno
	if errors.As(err, &errno) {
		return errno
	}
	for {
		inner := errors.Unwrap(err)
		if inner == nil {
			return err
		}
		err = inner
	}
}

// ErrUnauthenticated stands for a caller that has not proved who it is.
var ErrUnauthenticated = fmt.Errorf("no valid credentials: %w", fs.ErrPermission)

// ErrStarting says that a node cannot tell what its cluster agreed on.
var ErrStarting = errors.New("this node does not have the current cluster map yet")

package admin

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/manage"
	"github.com/sheepdog-go/sheepdog/cluster/state"
	"github.com/sheepdog-go/sheepdog/internal/connlimit"
)

// answer runs a handler and writes what it returns.
func (s *Server) answer(w http.ResponseWriter, r *http.Request, h func(http.ResponseWriter, *http.Request) (any, error)) {
	v, err := h(w, r)
	status := http.StatusOK
	if err != nil {
		if r.Context().Err() != nil {
			return // nobody listens any more
		}
		v, status = encodeError(err)
		s.log.Debug("admin request refused", "request", r.Method+" "+r.URL.Path, "from", r.RemoteAddr, "error", err)
	}
	if _, ok := v.(streamed); ok {
		return
	}
	if m, ok := v.(*state.Map); ok {
		w.Header().Set("Content-Type", "application/json")
		if err := state.WriteMap(w, m); err != nil {
			s.log.Debug("failed to send the cluster map", "to", r.RemoteAddr, "error", err)
			panic(http.ErrAbortHandler) // so that what was sent does not look whole
		}
		return
	}
	if vdi, ok := v.(manage.VDI); ok && vdi.ETag != "" {
		w.Header().Set("ETag", `"`+vdi.ETag+`"`)
	}
	writeJSON(w, r, status, v)
}

// writeJSON sends v in one line, or indented if the query has "pretty".
func writeJSON(w http.ResponseWriter, r *http.Request, status int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	out := json.NewEncoder(w)
	if r.URL.Query().Has("pretty") {
		out.SetIndent("", "  ")
	}
	out.Encode(v)
}

// body decodes a request's JSON, strictly. It ignores the content type, so `curl -d` is enough.
func body(w http.ResponseWriter, r *http.Request, v any) error {
	var read bytes.Buffer
	d := json.NewDecoder(io.TeeReader(http.MaxBytesReader(w, r.Body, bodyBytesMax), &read))
	d.DisallowUnknownFields()
	err := d.Decode(v)
	if err == nil {
		if _, err := d.Token(); err == io.EOF {
			return nil
		}
		err = errors.New("it has text after the JSON object")
	}
	if _, ok := errors.AsType[*connlimit.Refusal](err); ok {
		return err
	}
	why := strings.TrimPrefix(err.Error(), "json: ")
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok && wrong.Field != "" {
		why = "the field " + wrongField(read.Bytes(), wrong) + " takes " + jsonKind(wrong.Type) + ", not this " + wrong.Value
	} else if ok || err == io.EOF {
		why = "it must be a JSON object"
	}
	return refuse(fs.ErrInvalid, "invalid body for %s: %.200s; /v1/openapi.json describes it", r.URL.Path, why)
}

// wrongField names the field of a type error. In a map, package json leaves out the key.
func wrongField(body []byte, wrong *json.UnmarshalTypeError) string {
	var fields, members map[string]json.RawMessage
	if wrong.Type.Kind() == reflect.String && wrong.Value != "object" &&
		json.Unmarshal(body, &fields) == nil && json.Unmarshal(fields[wrong.Field], &members) == nil {
		for _, key := range slices.Sorted(maps.Keys(members)) {
			if json.Unmarshal(members[key], new(string)) != nil {
				return wrong.Field + "." + key
			}
		}
	}
	return wrong.Field
}

// withBody makes a handler of f, which gets the decoded body and a deadline. A request without
// fields needs no body.
func withBody[In any](limit time.Duration, f func(context.Context, In) (any, error)) func(http.ResponseWriter, *http.Request) (any, error) {
	return func(w http.ResponseWriter, r *http.Request) (any, error) {
		var in In
		if r.ContentLength != 0 || reflect.TypeFor[In]().NumField() > 0 {
			if err := body(w, r, &in); err != nil {
				return nil, err
			}
		}
		ctx, cancel := context.WithTimeoutCause(r.Context(), limit, manage.ErrNoAnswer)
		defer cancel()
		return f(ctx, in)
	}
}

// jsonKind names a Go type for somebody who writes JSON.
func jsonKind(t reflect.Type) string {
	switch v := reflect.Zero(t); {
	case t.Kind() == reflect.Pointer:
		return jsonKind(t.Elem())
	case v.CanInt(), v.CanUint():
		return "a whole number"
	case t.Kind() == reflect.Bool:
		return "true or false"
	case t.Kind() == reflect.String:
		return "a string"
	case t.Kind() == reflect.Slice, t.Kind() == reflect.Array:
		return "a list"
	}
	return "an object"
}

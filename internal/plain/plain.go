// Package plain escapes text for terminals, logs and mails.
//
// Tenants and clients choose attribute keys, host names and other text that operators read. A line
// break in it would forge a line, and an escape sequence would steer the terminal. The programs
// therefore print in four ways, which all use this package: tables and records of package output,
// [Fprintf] for other output, [Line] for standard error, and package slog for logs, which quotes
// such text by itself and writes to standard error.
//
// The result is for people. Backslashes stay as they are, so text can be escaped twice without
// harm, but it cannot be decoded. Scripts get the exact text from --json and --raw.
package plain

import (
	"fmt"
	"io"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// unsafe reports whether a character can break a line, steer a terminal or reorder its neighbours.
func unsafe(r rune) bool {
	if r < utf8.RuneSelf {
		return unicode.IsControl(r)
	}
	return unicode.In(r, unicode.Cc, unicode.Zl, unicode.Zp, unicode.Bidi_Control)
}

// Replace passes each unsafe character, and each byte that is not UTF-8, through escape.
func Replace(text string, escape func(char string) string) string {
	var b strings.Builder
	copied := 0
	for i := 0; i < len(text); {
		r, size := utf8.DecodeRuneInString(text[i:])
		if unsafe(r) || r == utf8.RuneError && size == 1 {
			b.WriteString(text[copied:i])
			b.WriteString(escape(text[i : i+size]))
			copied = i + size
		}
		i += size
	}
	if copied == 0 {
		return text
	}
	return b.String() + text[copied:]
}

// quoted writes a character as a Go string does. For the characters that a JSON encoder leaves
// unescaped, that is valid JSON too.
func quoted(char string) string {
	if char == "\x7f" {
		return `\u007f`
	}
	return strings.Trim(strconv.QuoteToASCII(char), `"`)
}

// Text returns text as one line, with unsafe characters written as \n, \x1b and so on.
func Text(text string) string { return Replace(text, quoted) }

// Line is Text, but keeps a line break at the end.
func Line(text string) string {
	if rest, ok := strings.CutSuffix(text, "\n"); ok {
		return Text(rest) + "\n"
	}
	return Text(text)
}

// Lines is text whose line breaks and tabs are the program's own. JSON keeps its meaning as Lines.
type Lines string

// String escapes all other unsafe characters.
func (l Lines) String() string {
	return Replace(string(l), func(char string) string {
		if char == "\n" || char == "\t" {
			return char
		}
		return quoted(char)
	})
}

// Fprintf is fmt.Fprintf, but passes each argument through Text, unless it is of type Lines.
func Fprintf(w io.Writer, format string, args ...any) {
	if false {
		_ = fmt.Sprintf(format, args...) // makes go vet check the calls
	}
	escaped := make([]any, len(args))
	for i, arg := range args {
		switch arg.(type) {
		case Lines, int: // an int may be a width
			escaped[i] = arg
		default:
			escaped[i] = argument{arg}
		}
	}
	fmt.Fprintf(w, format, escaped...)
}

type argument struct{ value any }

func (a argument) Format(f fmt.State, verb rune) {
	io.WriteString(f, Text(fmt.Sprintf(fmt.FormatString(f, verb), a.value)))
}

package textfile

import "regexp"

// comment begins with a # at the start of a word, unless that is a number's, as in "rack #1".
var comment = regexp.MustCompile(`(?m)(?:^[ \t]*#|[ \t]+#(?:[^\d\n]|$)).*`)

// WithoutComments removes the comment from each line of a text, with the blanks before it.
func WithoutComments(text string) string { return comment.ReplaceAllString(text, "") }

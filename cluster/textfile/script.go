package textfile

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
)

// headBytes is how much of a script Linux reads to find its interpreter.
const headBytes = 256

// CheckScript says why a script cannot be started, where the system's own error would mislead. It
// returns nil for a binary, and for a program that cannot be found or read.
func CheckScript(program string) error {
	path, err := exec.LookPath(program)
	if err != nil {
		return nil
	}
	f, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer f.Close()
	head, err := io.ReadAll(io.LimitReader(f, headBytes))
	if err != nil {
		return nil
	}
	line, _, _ := strings.Cut(string(head), "\n")
	interpreter, marked := strings.CutPrefix(line, "#!")
	switch words := strings.Fields(interpreter); {
	case !marked && strings.HasPrefix(Decode(head), "#!"):
		return fmt.Errorf("%s has a byte-order mark or is UTF-16: save it as plain UTF-8", path)
	case bytes.IndexByte(head, 0) >= 0:
	case strings.Contains(line, "\r"):
		return fmt.Errorf("%s has Windows line ends (CRLF): convert it with dos2unix", path)
	case !marked || len(words) == 0:
		return fmt.Errorf("%s does not name its interpreter: make #!/bin/sh or the like its first line", path)
	default:
		if _, err := os.Stat(words[0]); os.IsNotExist(err) {
			return fmt.Errorf("%s needs the interpreter %s, which does not exist", path, words[0])
		}
	}
	return nil
}

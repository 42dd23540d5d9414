package main

import (
	"fmt"
	"os"
	"strings"
	"sync"
	"time"
)

// logbook has the operator's commands and the troubles in the order of time. Its clock is UTC, as
// that of the journals.
type logbook struct {
	mu       sync.Mutex
	file     *os.File
	failures []string
}

func newLogbook(path string) (*logbook, error) {
	file, err := os.Create(path)
	return &logbook{file: file}, err
}

func (l *logbook) write(text string) string {
	line := time.Now().UTC().Format("15:04:05.0 ") + strings.ReplaceAll(strings.TrimSpace(text), "\n", "\n             ")
	fmt.Fprintln(l.file, line)
	return line
}

func (l *logbook) command(h *host, script string) { l.write(h.name + "# " + script) }

func (l *logbook) note(format string, args ...any) { l.write("-- " + fmt.Sprintf(format, args...)) }

// announce also shows the line as progress.
func (l *logbook) announce(format string, args ...any) {
	fmt.Println(l.write("== " + fmt.Sprintf(format, args...)))
}

func (l *logbook) failure(text string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	line := l.write("FAILED: " + text)
	l.failures = append(l.failures, line)
	fmt.Println(line)
}

func (l *logbook) failed() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.failures) > 0
}

func (l *logbook) close() { l.file.Close() }

// summary prints all commands, and then the failures once more.
func (l *logbook) summary() {
	l.mu.Lock()
	defer l.mu.Unlock()
	commands, _ := os.ReadFile(l.file.Name())
	fmt.Printf("\nThe steps so far:\n\n%s\n%s\n", commands, strings.Join(l.failures, "\n"))
}

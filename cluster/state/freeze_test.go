package state

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"maps"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"weak"
)

// frozenLevel is the highest level that is in a release. scripts/release raises it.
const frozenLevel = 11

var freeze = flag.Bool("freeze", false, "write the fields and the history of the newest level to testdata")

func TestMain(m *testing.M) {
	if m.Run() != 0 || !*freeze {
		return
	}
	if frozenLevel == NewestLevel {
		log.Fatalf("level %d is frozen already", frozenLevel)
	}
	history, err := recording.history()
	if err != nil {
		log.Fatal(err)
	}
	list := strings.Join(fieldsAt(log.Fatalf, NewestLevel), "\n") + "\n"
	prefix := fmt.Sprintf("testdata/level%d-", NewestLevel)
	if err := errors.Join(os.WriteFile(prefix+"fields.txt", []byte(list), 0o644),
		os.WriteFile(prefix+"history.txt", history, 0o644)); err != nil {
		log.Fatal(err)
	}
}

// These keep a history small enough to replay in seconds.
const (
	recordedDepthMax = 60
	recordedBytesMax = 2000
)

// A recordedCommand follows its parent, or begins a new map.
type recordedCommand struct {
	parent *recordedCommand
	depth  int
	text   []byte

	after *Map
	hash  string
	line  int // in the new history, or 0
}

// recording collects the commands that the tests give to the function apply.
var recording = commandRecorder{made: map[weak.Pointer[Map]]*recordedCommand{}}

type commandRecorder struct {
	mu       sync.Mutex
	made     map[weak.Pointer[Map]]*recordedCommand
	commands []*recordedCommand
}

func (r *commandRecorder) note(before, after *Map, text []byte) {
	if !*freeze {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	c := &recordedCommand{parent: r.made[weak.Make(before)], text: text}
	if c.parent != nil {
		c.depth = c.parent.depth + 1
	} else if before.Index != 0 {
		return // the test has made this map in another way
	}
	if c.depth < recordedDepthMax && len(text) < recordedBytesMax {
		r.made[weak.Make(after)] = c
		r.commands = append(r.commands, c)
	}
}

// history is the last release's history at the newest level, followed by the shortest recorded way
// to each case that it lacks. replayHistory describes the format.
func (r *commandRecorder) history() ([]byte, error) {
	inherited, err := commandsOfLevel(frozenLevel)
	if err != nil {
		return nil, err
	}
	var out bytes.Buffer
	var lines int
	var write func(*recordedCommand) int
	write = func(c *recordedCommand) int {
		if c == nil {
			return 0
		}
		if c.line == 0 {
			fmt.Fprintf(&out, "%d %s %s", write(c.parent), c.hash, c.text)
			lines++
			c.line = lines
		}
		return c.line
	}
	slices.SortStableFunc(r.commands, func(a, b *recordedCommand) int { return a.depth - b.depth })
	seen := map[string]bool{}
	for i, c := range append(inherited, r.commands...) {
		if c.parent != nil && c.parent.after == nil {
			continue
		}
		kind, err := c.applyAtNewestLevel()
		if err != nil && i < len(inherited) {
			return nil, fmt.Errorf("%s: %w", c.text, err)
		}
		if err == nil && (i < len(inherited) || !seen[kind]) {
			seen[kind] = true
			write(c)
		}
	}
	for f := range reflect.TypeFor[Command]().Fields() {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		if f.Type.Kind() == reflect.Pointer && !bytes.Contains(out.Bytes(), []byte(`"`+name+`":{`)) {
			return nil, fmt.Errorf("the history lacks the command %s: give it to `apply` in a test", f.Name)
		}
	}
	return out.Bytes(), nil
}

func commandsOfLevel(level int) ([]*recordedCommand, error) {
	b, err := os.ReadFile(fmt.Sprintf("testdata/level%d-history.txt", level))
	if err != nil {
		return nil, err
	}
	list := []*recordedCommand{nil}
	for line := range strings.Lines(string(b)) {
		words := strings.SplitN(line, " ", 3)
		from, err := strconv.Atoi(words[0])
		if err != nil {
			return nil, err
		}
		list = append(list, &recordedCommand{parent: list[from], text: []byte(words[2])})
	}
	return list[1:], nil
}

var (
	fieldName    = regexp.MustCompile(`"\w+":`)
	nameOrNumber = regexp.MustCompile(`"[^"]*"|\S*\d\S*`)
)

// applyAtNewestLevel returns the command's case: its fields, and its outcome without the details.
// Neither shows whether a set that keeps a primary had missed a return, so that counts as well.
func (c *recordedCommand) applyAtNewestLevel() (string, error) {
	cmd, err := DecodeCommand(append([]byte{NewestLevel}, c.text...))
	if err != nil {
		return "", err
	}
	if cmd.raises() > NewestLevel {
		return "", ErrNewer // a later release answers differently
	}
	if cmd.Format != nil {
		cmd.Format.Level = NewestLevel
	}
	before := New()
	if c.parent != nil {
		before = c.parent.after
	}
	encoded, err := before.EncodeCommand(cmd)
	if err != nil {
		return "", err
	}
	after, res, err := before.Next(before.Index+1, encoded)
	if err != nil {
		return "", err
	}
	whole, err := EncodeMap(after)
	if err != nil {
		return "", err
	}
	result, _ := json.Marshal(res)
	c.text, c.after, c.hash = encoded[1:], after, outcomeHash(whole, result)
	names := map[string]bool{}
	for _, name := range fieldName.FindAll(c.text, -1) {
		names[string(name)] = true
	}
	missed := slices.ContainsFunc(after.Groups, func(g *Group) bool {
		was := before.Group(g.ID)
		return was != nil && before.MissedReturn(was) && was.Primary.Node != NoNode && g.Primary.Node != NoNode
	})
	return fmt.Sprint(slices.Sorted(maps.Keys(names)), missed, res.Code, nameOrNumber.ReplaceAllString(res.Error, "")), nil
}

func outcomeHash(encodedMap, result []byte) string {
	h := sha256.Sum256(append(encodedMap, result...))
	return fmt.Sprintf("%x", h[:6])
}

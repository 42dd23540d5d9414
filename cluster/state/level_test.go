package state

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
)

func raise(all ...Member) Command { return Command{Raise: &Raise{Level: 2, Members: all}} }

func TestLevelBeginsAtOne(t *testing.T) {
	m, all := cluster(t, 3, 3, 4)
	if !m.AtLevel(1) || m.AtLevel(2) || m.Level() != 1 {
		t.Fatalf("a cluster formatted as the first release does is at level %d", m.Level())
	}
	if b := written(t, m); b[0] != 1 || bytes.Contains(b, []byte(`"level"`)) {
		t.Fatalf("its map is no map of the first release: %.60q", b)
	}
	m, _ = must(t, m, raise(all...))
	if !m.AtLevel(2) || written(t, m)[0] != 2 {
		t.Fatalf("level %d after it was raised", m.Level())
	}
	m, _ = must(t, m, raise(all...)) // by a second administrator
	refused(t, m, Command{Raise: &Raise{Level: 1, Members: all}}, Invalid, "never lowered")
	m, _ = must(t, m, Command{Format: &Format{Cluster: "again", Copies: 3, PGs: 4, Force: true}})
	if !m.AtLevel(2) {
		t.Error("formatting again lowered the level")
	}
}

func TestNewClusterBeginsAtTheLevelOfFormat(t *testing.T) {
	m := New()
	all := []Member{{0, 100}}
	m, _ = must(t, m, Command{Register: &Register{UUID: "node0", VNodes: 64, Inc: 100}})
	m, _ = must(t, m, Command{InService: &InService{Members: all, Leased: all}})
	m, _ = must(t, m, Command{Format: &Format{Cluster: "here", Copies: 1, PGs: 4, Level: 2}})
	if !m.AtLevel(2) {
		t.Errorf("it begins at level %d", m.Level())
	}
}

// A node that came, or came back, while the others were looked at may run an older program.
func TestLevelIsNotRaisedOverANodeThatNobodyLookedAt(t *testing.T) {
	m, all := cluster(t, 3, 3, 4)
	refused(t, m, raise(all[:2]...), Stale, "node 2")
	again, _ := restarted(t, m, 2, all)
	refused(t, again, raise(all...), Stale, "node 2")
	m, _ = must(t, m, Command{Ended: &Ended{Members: all[2:], Leased: all[:2]}})
	m, _ = must(t, m, Command{NodeOut: &NodeOut{Node: 2, Remove: true}})
	must(t, m, raise(all[:2]...))
}

// Nodes of the first release skip a command that raises the level. If it is refused they must still
// hold the same map as the others.
func TestRefusedRaiseLeavesNoTrace(t *testing.T) {
	m, all := cluster(t, 3, 3, 4)
	c := raise(all[:2]...)
	c.ID = "once"
	next, res := m.Apply(m.Index+5, &c)
	if next != m || res.Code != Stale || res.Index != m.Index {
		t.Errorf("map index %d after %d, result %+v", next.Index, m.Index, res)
	}
}

func TestCommandsOfAnotherLevelAreRefused(t *testing.T) {
	m, all := cluster(t, 3, 3, 4)
	set := &Command{Set: &Set{Key: "resume-wait", Value: "1s"}}
	one, err := m.EncodeCommand(set)
	if err != nil || one[0] != 1 {
		t.Fatalf("%q, %v", one, err)
	}
	up, _ := must(t, m, raise(all...))
	two, err := up.EncodeCommand(set)
	if err != nil || two[0] != 2 {
		t.Fatalf("%q, %v", two, err)
	}
	for _, x := range []struct {
		what string
		at   *Map
		cmd  []byte
		err  string
		ours error // this node alone cannot apply it
	}{
		{"by a node that does not know the level", up, one, "written for level 1, the cluster is at 2", nil},
		{"after a raise that m lacks", m, two, "written for level 2, the map is at 1", ErrMissed},
		{"at a level to come", up, append([]byte{NewestLevel + 1}, two[1:]...), fmt.Sprintf("of level %d, but this program supports up to %d", NewestLevel+1, NewestLevel), ErrNewer},
		{"by another program of this level", up, []byte("\x02{\"set\":{\"Key\":\"k\",\"Unit\":1}}"), "Unit", ErrNewer},
		{"by nobody", m, []byte("\x01{\"set\":{\"Key\":\"k\",\"Unit\":1}}"), "Unit", nil},
		{"by nobody", up, nil, "empty", nil},
	} {
		next, _, err := x.at.Next(x.at.Index+1, x.cmd)
		if next != x.at || err == nil || !strings.Contains(err.Error(), x.err) || x.ours != nil && !errors.Is(err, x.ours) || x.ours == nil && (errors.Is(err, ErrNewer) || errors.Is(err, ErrMissed)) {
			t.Errorf("written %s: %v", x.what, err)
		}
	}
}

// The command that raises the level is read by programs that cannot do it: they end their service
// if it is applied, and go on if it is refused, as everybody does.
func TestLevelBeyondThisProgram(t *testing.T) {
	m, all := cluster(t, 3, 3, 4)
	for _, at := range []string{"level 1", "level 2"} {
		c := Command{Raise: &Raise{Level: NewestLevel + 1, Members: all}}
		b, err := m.EncodeCommand(&c)
		if err != nil || b[0] != 2 {
			t.Fatalf("at %s: %.20q, %v", at, b, err)
		}
		if next, _, err := m.Next(m.Index+1, b); next != m || !errors.Is(err, ErrNewer) || !strings.Contains(err.Error(), fmt.Sprintf("raised to level %d, but this program supports up to %d", NewestLevel+1, NewestLevel)) {
			t.Errorf("at %s: %v", at, err)
		}
		c.Raise.Members = all[1:]
		b, _ = m.EncodeCommand(&c)
		if next, res, err := m.Next(m.Index+1, b); next != m || err != nil || res.Code != Stale {
			t.Errorf("refused at %s: %+v, %v", at, res, err)
		}
		m, _ = must(t, m, raise(all...))
	}
}

// What the first release refuses as an unknown field is refused at level 1 by every program.
func TestFieldsOfLevelTwoAreRefusedAtLevelOne(t *testing.T) {
	m, all := cluster(t, 3, 3, 4)
	c := raise(all...)
	b, err := EncodeCommand(&c)
	if err != nil || b[0] != 2 {
		t.Fatalf("%q, %v", b, err)
	}
	b[0] = 1
	if _, err := DecodeCommand(b); err == nil || !strings.Contains(err.Error(), "has fields of level 2") {
		t.Errorf("command: %v", err)
	}
	up, _ := must(t, m, c)
	b = written(t, up)
	b[0] = 1
	if _, err := DecodeMap(b); err == nil || !strings.Contains(err.Error(), "has fields of level 2") {
		t.Errorf("map: %v", err)
	}
}

// testdata/levelN-fields.txt lists the fields that the release of level N knows in commands and in
// the map. It refuses all others, so each of those needs a higher `level` tag and must be absent
// when it is not set.
func TestNewFieldsHaveALevel(t *testing.T) {
	if frozenLevel < NewestLevel-1 {
		t.Fatalf("level %d was opened before level %d was frozen: add to that one", NewestLevel, NewestLevel-1)
	}
	for level := 1; level <= frozenLevel; level++ {
		list := fieldsAt(t.Errorf, level)
		b, err := os.ReadFile(fmt.Sprintf("testdata/level%d-fields.txt", level))
		if err != nil {
			t.Fatal(err)
		}
		known := strings.Fields(string(b))
		for _, f := range list {
			if !slices.Contains(known, f) {
				t.Errorf("%s needs a `level` tag above %d, since that release does not know it: see docs/develop/levels.md", f, level)
			}
		}
		for _, f := range known {
			if !slices.Contains(list, f) {
				t.Errorf("%s is gone, or has a `level` tag above %d: that release writes and reads it", f, level)
			}
		}
	}
}

func fieldsAt(errorf func(string, ...any), level int) (list []string) {
	for _, v := range []any{Command{}, Map{}} {
		fields(errorf, level, reflect.TypeOf(v), reflect.TypeOf(v).Name(), &list)
	}
	return list
}

func fields(errorf func(string, ...any), level int, in reflect.Type, path string, list *[]string) {
	for in.Kind() == reflect.Pointer || in.Kind() == reflect.Slice || in.Kind() == reflect.Array {
		in = in.Elem()
	}
	if in == reflect.TypeFor[recent]() {
		in = reflect.TypeFor[CommandResult]()
	}
	if in.Kind() != reflect.Struct || in.PkgPath() != reflect.TypeFor[Map]().PkgPath() {
		*list = append(*list, fmt.Sprintf("%s:%s", path, in.Kind()))
		return
	}
	for i := range in.NumField() {
		f := in.Field(i)
		name, rest, _ := strings.Cut(f.Tag.Get("json"), ",")
		if !f.IsExported() || name == "-" {
			continue
		}
		if name == "" {
			name = f.Name
		}
		if tag, _ := strconv.Atoi(f.Tag.Get("level")); tag <= level {
			fields(errorf, level, f.Type, path+"."+name, list)
		} else if !strings.Contains(rest, "omitempty") && !strings.Contains(rest, "omitzero") {
			errorf("%s.%s has a `level` tag and is written even when it is not set", path, name)
		}
	}
}

func TestFrozenLevelsDoWhatTheirReleasesDo(t *testing.T) {
	for level := 1; level <= frozenLevel; level++ {
		t.Run(fmt.Sprint(level), func(t *testing.T) { replayHistory(t, level) })
	}
}

// testdata/levelN-history.txt holds histories that the release of level N has applied: on each line
// the number of the line before (0: a new map), a hash of the map and the result that it came to,
// and the command. Up to that level every program comes to the same, to the byte.
func replayHistory(t *testing.T, level int) {
	b, err := os.ReadFile(fmt.Sprintf("testdata/level%d-history.txt", level))
	if err != nil {
		t.Fatal(err)
	}
	maps := []*Map{New()}
	wrong := 0
	for line := range strings.Lines(string(b)) {
		words := strings.SplitN(line, " ", 3)
		from, err := strconv.Atoi(words[0])
		if err != nil {
			t.Fatal(err)
		}
		m := maps[from]
		if m == nil { // this one follows from what was wrong already
			maps = append(maps, nil)
			continue
		}
		c, err := DecodeCommand(append([]byte{byte(level)}, words[2]...))
		if err != nil {
			t.Fatalf("%s: %v", words[2], err)
		}
		next, res, err := m.Next(m.Index+1, append([]byte{byte(m.levelOf(c))}, words[2]...))
		if err != nil {
			t.Fatalf("%s: %v", words[2], err)
		}
		r, _ := json.Marshal(res)
		if outcomeHash(written(t, next), r) != words[1] {
			if wrong++; wrong <= 5 {
				t.Errorf("the release comes to another map by\n%s result %s\nWhat is new needs AtLevel(%d): see docs/develop/levels.md", words[2], r, frozenLevel+1)
			}
			next = nil
		}
		maps = append(maps, next)
	}
	if wrong > 5 {
		t.Errorf("and by %d more commands", wrong-5)
	}
	if len(maps) < 500 {
		t.Errorf("only %d commands were tried", len(maps)-1)
	}
}

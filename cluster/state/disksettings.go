package state

import (
	"bytes"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/sheepdog-go/sheepdog/cluster/retain"
)

// A disk has settings, which the product knows, and attributes, which mean something to its users
// alone. Both belong to the disk: its working VDI has them. So they stay when a snapshot is taken,
// and when the disk is rolled back or renamed. Clones begin with none, and a snapshot can only be
// protected.

// DiskSetting is a setting that a disk may have.
type DiskSetting struct {
	Key  string
	Help string // what it does, and what its values look like
	// Parse returns a value as it is kept and shown, or an error that says what a good one looks
	// like. Programs of one level must agree on that.
	Parse func(value string) (string, error)

	level  int         // that brought it, if that was after level 2
	site   bool        // each site of a mirror set has its own value (M8)
	tenant tenantRight // who may change it on a tenant's VDI (T8)
	preset bool        // an operator can give a tenant a default for new VDIs
}

// tenantRight is what a tenant may do with a setting.
type tenantRight uint8

const (
	// byGrant settings have the cluster or an operator's programs work for the VDI, or protect it
	// from the tenant. The tenant may change one if an operator has allowed that.
	byGrant tenantRight = iota + 1
	// upToCeiling settings are limits, which every tenant may change up to its ceilings.
	upToCeiling
)

// DiskSettings are the settings that there are, in the order they are shown. `sheep vdi set` and
// its help follow this table.
var DiskSettings = []DiskSetting{
	{Key: "iops", Parse: parseIOPS, tenant: upToCeiling,
		Help: "maximum requests per second for the VDI's clients, such as 500"},
	{Key: "bandwidth", Parse: parseBandwidth, tenant: upToCeiling,
		Help: "maximum bytes per second that they read and write, such as 100M"},
	{Key: "burst", Parse: parseBurst, tenant: upToCeiling,
		Help: "how long unused iops and bandwidth accumulate for a burst, such as 10s (default 100ms)"},
	{Key: SnapshotsSetting, Parse: parseSchedule, tenant: byGrant, preset: true,
		Help: "automatic snapshots and their retention, such as '120 minutely, 24 hourly, 7 daily'"},
	{Key: ProtectedSetting, Parse: parseProtected, level: 3, tenant: byGrant,
		Help: "true: the VDI cannot be deleted or rolled back until this is set to false; protect its snapshots one by one, as NAME:TAG"},
	{Key: BackupSetting, Parse: parseBackup, level: 3, site: true, tenant: byGrant, preset: true,
		Help: "false: `sheep backup run` skips the VDI unless it is named, and no alert asks for its backup"},
	{Key: MirrorSetting, Parse: parseMirror, level: 3, tenant: byGrant, preset: true,
		Help: "the mirror set with which a second cluster copies the VDI, such as shop"},
	{Key: GuestSetting, Parse: parseGuest, level: 4, site: true, tenant: byGrant,
		Help: "the guest that uses the VDI, such as web1: rules and backups freeze it for their snapshots"},
}

func parseSchedule(value string) (string, error) {
	rule, err := retain.ParseSchedule(value)
	return rule.String(), err
}

// diskSetting is the row of a key; the zero value if there is none.
func diskSetting(key string) DiskSetting {
	for _, s := range DiskSettings {
		if s.Key == key {
			return s
		}
	}
	return DiskSetting{}
}

// diskSettings returns the settings that the cluster's level has.
func (m *Map) diskSettings() []DiskSetting {
	known := slices.DeleteFunc(slices.Clone(DiskSettings), func(s DiskSetting) bool { return s.level > m.Level() })
	for i, s := range known {
		if s.Key == SnapshotsSetting && !m.AtLevel(5) { // there are no minutely snapshots
			known[i].Parse = func(value string) (string, error) {
				rule, err := retain.Parse(value)
				return rule.String(), err
			}
		}
	}
	return known
}

// level is the lowest cluster level that has all settings of the command. c may be nil.
func (c *SetVDI) level() int {
	level := 1
	if c != nil {
		for key := range c.Settings {
			level = max(level, diskSetting(key).level)
		}
		if retain.Minutely(c.Settings[SnapshotsSetting]) > 0 {
			level = max(level, 5)
		}
	}
	return level
}

// SnapshotsSetting is the key of a disk's rule for snapshots (package retain).
const SnapshotsSetting = "snapshots"

// ParseDiskSetting checks a setting and returns its value as it is kept. The value "" takes a
// setting away.
func ParseDiskSetting(key, value string) (string, error) {
	return parseAmong(DiskSettings, key, value)
}

func parseAmong(known []DiskSetting, key, value string) (string, error) {
	i := slices.IndexFunc(known, func(s DiskSetting) bool { return s.Key == key })
	if i < 0 {
		var keys []string
		for _, s := range known {
			keys = append(keys, s.Key)
		}
		return "", refuse(Invalid, "no setting %.60q: there are %s", key, strings.Join(keys, ", "))
	}
	if value == "" {
		return "", nil
	}
	kept, err := known[i].Parse(value)
	if err != nil {
		return "", refuse(Invalid, "%v", err)
	}
	return kept, nil
}

// Attribute is a word that users keep with a disk: any bytes under any name.
type Attribute struct {
	Key   []byte `json:"key"`
	Value []byte `json:"value,omitempty"`
}

const (
	attributeKeyMax = 255
	// AttributesMax bounds a disk's attributes, keys and values together: every node and client
	// keeps them in memory.
	AttributesMax = 64 << 10
)

// Attribute returns the value of one of the disk's attributes, and whether it has it.
func (v *VDI) Attribute(key []byte) ([]byte, bool) {
	i := attributeAt(v.Attributes, key)
	if i < 0 {
		return nil, false
	}
	return v.Attributes[i].Value, true
}

// NoAttribute is the error for an attribute that a disk does not have.
func NoAttribute(key []byte) error { return refuse(Missing, "Attribute '%s' not found", readable(key)) }

// readable is a key for people, whatever bytes it has.
func readable(key []byte) string {
	quoted := strconv.Quote(string(key))
	return quoted[1 : len(quoted)-1]
}

func attributeAt(list []Attribute, key []byte) int {
	return slices.IndexFunc(list, func(a Attribute) bool { return bytes.Equal(a.Key, key) })
}

// CheckAttributes refuses attributes that no disk can have together.
func CheckAttributes(list []Attribute) error {
	size := 0
	for _, a := range list {
		if len(a.Key) == 0 || len(a.Key) > attributeKeyMax {
			return refuse(Invalid, "the key of an attribute has 1 to %d bytes, not %d", attributeKeyMax, len(a.Key))
		}
		size += len(a.Key) + len(a.Value)
	}
	if size > AttributesMax {
		return refuse(Invalid, "the attributes of a VDI have up to %d bytes, keys and values together: these are more", AttributesMax)
	}
	return nil
}

// setVDI changes all that the command names, or nothing.
func (e *edit) setVDI(c *SetVDI) *Error {
	if c.Snap != "" {
		return e.setSnapshot(c)
	}
	v := e.m.Working(c.Name)
	if v == nil {
		return refuse(Missing, textNoVDI)
	}
	v = e.vdi(v.Vid)
	settings, known := maps.Clone(v.Settings), e.m.diskSettings()
	for _, key := range slices.Sorted(maps.Keys(c.Settings)) {
		value, err := parseAmong(known, key, c.Settings[key])
		if err != nil {
			return asError(err)
		}
		if value == "" {
			delete(settings, key)
			continue
		}
		if settings == nil {
			settings = map[string]string{}
		}
		settings[key] = value
	}
	if len(settings) == 0 {
		settings = nil
	}
	attributes, err := changed(v.Attributes, c)
	if err != nil {
		return err
	}
	was := e.m.VDI(v.Vid)
	v.Settings, v.Attributes = settings, attributes
	if _, set := c.Settings[SnapshotsSetting]; set { // also to the same rule, which dismisses a finding
		v.Shortened, v.Unwritten = time.Time{}, false
	}
	if _, set := c.Settings[GuestSetting]; set { // also to the same value, which dismisses a finding
		v.Unquiesced = nil
	}
	if err := e.noteSetter(v, c); err != nil {
		return err
	}
	if err := e.changeSet(was, v); err != nil {
		return err
	}
	e.putVDI(v)
	e.afterLeaving(was)
	if _, set := c.Settings[MirrorSetting]; set { // also to no set again, which dismisses a finding
		e.releaseName(v)
	}
	e.withdrawTickets(v)
	e.res.Vid = v.Vid
	return nil
}

// changed returns a disk's attributes after the command, ordered by their keys.
func changed(old []Attribute, c *SetVDI) ([]Attribute, *Error) {
	list := slices.Clone(old)
	for _, key := range c.Remove {
		i := attributeAt(list, key)
		if i < 0 {
			return nil, asError(NoAttribute(key))
		}
		list = slices.Delete(list, i, i+1)
	}
	for _, a := range c.Attributes {
		i := attributeAt(list, a.Key)
		switch {
		case i >= 0 && c.Create:
			return nil, refuse(Exists, "The attribute '%s' already exists", readable(a.Key))
		case i >= 0:
			list[i] = a
		default:
			list = append(list, a)
		}
	}
	if err := CheckAttributes(list); err != nil {
		return nil, asError(err)
	}
	if len(list) == 0 {
		return nil, nil
	}
	slices.SortFunc(list, func(a, b Attribute) int { return bytes.Compare(a.Key, b.Key) })
	return list, nil
}

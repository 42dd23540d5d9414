package state

import (
	"fmt"
	"slices"
	"time"
)

// acknowledgeMax is the longest time for which a finding can be acknowledged.
const acknowledgeMax = 366 * 24 * time.Hour

const (
	acknowledgementsMax = 4096
	subjectBytesMax     = 8192 // a subject may hold a path
)

// Acknowledgement records that an operator knows of a finding. Package health decides whether it
// still applies, and the leader's monitor ends it when it does not.
type Acknowledgement struct {
	Code    string `json:"code"`
	Subject string `json:"subject,omitempty"` // health.Subject.Label
	About   string `json:"about,omitempty"`   // the subject in words
	Extent  int    `json:"extent,omitempty"`  // of the finding, when it was acknowledged
	Reason  string `json:"reason"`

	Time  time.Time `json:"time"`
	Until time.Time `json:"until"`
	Index uint64    `json:"index"` // of the command that made it
}

// Acknowledge makes or replaces the acknowledgement of a finding.
type Acknowledge struct {
	Code    string
	Subject string `json:",omitempty"`
	About   string `json:",omitempty"`
	Extent  int    `json:",omitempty"`
	Reason  string
	For     time.Duration
}

// EndAcknowledgement ends the acknowledgement of a finding, if it has one.
type EndAcknowledgement struct {
	Code    string
	Subject string `json:",omitempty"`
	// Lapsed, if not 0, is the Acknowledgement.Index that no longer applies, and Why is the cause.
	// A renewal makes the command Stale.
	Lapsed uint64 `json:",omitempty"`
	Why    string `json:",omitempty"`
}

// Acknowledged returns the acknowledgement of a finding, or nil.
func (m *Map) Acknowledged(code, subject string) *Acknowledgement {
	for _, a := range m.Acknowledgements {
		if a.Code == code && a.Subject == subject {
			return a
		}
	}
	return nil
}

// Check refuses what is wrong whatever the cluster's state is.
func (c *Acknowledge) Check() error {
	switch {
	case c.Code == "" || c.Code != OneLine(c.Code) || len(c.Subject) > subjectBytesMax:
		return refuse(Invalid, "%.60q is not the code of a finding, or its subject is too long", c.Code)
	case c.For < time.Second || c.For > acknowledgeMax:
		return refuse(Invalid, "a finding can be acknowledged for 1 second to %d days", acknowledgeMax/(24*time.Hour))
	case OneLine(c.Reason) == "" || len(c.Reason) > lineBytesMax:
		return refuse(Invalid, "an acknowledgement needs a reason of up to %d bytes", lineBytesMax)
	}
	return nil
}

func (e *edit) acknowledge(c *Acknowledge) *Error {
	if err := c.Check(); err != nil {
		return asError(err)
	}
	e.dropAcknowledgement(e.m.Acknowledged(c.Code, c.Subject))
	if len(e.m.Acknowledgements) >= acknowledgementsMax {
		return refuse(Invalid, "%d findings are acknowledged already, which is the limit", acknowledgementsMax)
	}
	e.m.Acknowledgements = append(e.m.Acknowledgements, &Acknowledgement{Code: c.Code, Subject: c.Subject, About: OneLine(c.About), Extent: c.Extent,
		Reason: OneLine(c.Reason), Time: e.now, Until: normal(e.now.Add(c.For)), Index: e.index})
	return nil
}

func (e *edit) endAcknowledgement(c *EndAcknowledgement) *Error {
	a := e.m.Acknowledged(c.Code, c.Subject)
	if c.Lapsed != 0 && (a == nil || a.Index != c.Lapsed) {
		return refuse(Stale, "the acknowledgement was renewed or ended")
	}
	e.dropAcknowledgement(a)
	return nil
}

// dropAcknowledgement leaves a list that the edit owns. a may be nil.
func (e *edit) dropAcknowledgement(a *Acknowledgement) {
	e.m.Acknowledgements = slices.DeleteFunc(slices.Clone(e.m.Acknowledgements), func(b *Acknowledgement) bool { return b == a })
	if len(e.m.Acknowledgements) == 0 {
		e.m.Acknowledgements = nil
	}
}

func (m *Map) checkAcknowledgements() error {
	if len(m.Acknowledgements) > acknowledgementsMax || slices.Contains(m.Acknowledgements, nil) {
		return fmt.Errorf("%d acknowledgements, or an empty one", len(m.Acknowledgements))
	}
	return nil
}

package state

import "fmt"

// ProtectedSetting is the key of the setting that refuses a disk's deletion and rollback.
const ProtectedSetting = "protected"

func parseProtected(value string) (string, error) {
	switch value {
	case "true":
		return value, nil
	case "false":
		return "", nil
	}
	return "", fmt.Errorf("protected is true or false, not %.60q", value)
}

// CheckUnprotected refuses to delete or roll back a protected VDI. v may be nil.
func (v *VDI) CheckUnprotected() error {
	if v == nil || v.Settings[ProtectedSetting] == "" {
		return nil
	}
	return refuse(Busy, "VDI %s is protected: first give it the setting protected=false", v.Name)
}

// checkNoneProtected refuses to format a cluster again while it has a protected VDI.
func (m *Map) checkNoneProtected() *Error {
	for _, v := range m.VDIs {
		if err := v.CheckUnprotected(); err != nil {
			return asError(err)
		}
	}
	return nil
}

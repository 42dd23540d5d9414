package manage

// The kinds of Cause.
const (
	WrongClock       = "clock"
	WrongCertificate = "certificate"
	WrongAddress     = "address"
	WrongLevel       = "level"
	LeaseExpires     = "lease"
)

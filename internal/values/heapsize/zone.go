package heapsize

import (
	"reflect"
	"time"
)

// isSharedZone reports whether a time zone belongs to the whole process, and so does not count. v must be a
// *time.Location. Decoding allocates an unnamed zone for each time, except for the whole hours that time.FixedZone
// shares. A named zone counts as shared, because programs usually load it once.
func isSharedZone(v reflect.Value) bool {
	zone := (*time.Location)(v.UnsafePointer()) // Interface would panic on the unexported field of a time.Time
	if zone == time.Local || zone.String() != "" {
		return true
	}
	const hour = 60 * 60
	_, offset := time.Time{}.In(zone).Zone()
	return offset%hour == 0 && -12*hour <= offset && offset <= 14*hour
}

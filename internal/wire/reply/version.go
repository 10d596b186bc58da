package reply

import "fmt"

// valkeyCompatibilityVersion is the version of Redis that Valkey claims to be with extended-redis-compatibility.
const valkeyCompatibilityVersion = "7.2.4"

// AtLeast reports whether a version such as "7.4.1" is major.minor or later. It reports false for an unknown version.
func AtLeast(version string, major, minor int) bool {
	var first, second int
	_, err := fmt.Sscanf(version, "%d.%d", &first, &second)
	return err == nil && (first > major || first == major && second >= minor)
}

// MayBeValkey reports whether the product and version from HELLO may stand for Valkey major.minor or later.
func MayBeValkey(product, version string, major, minor int) bool {
	if product == "redis" {
		return version == valkeyCompatibilityVersion
	}
	return product == "valkey" && AtLeast(version, major, minor)
}

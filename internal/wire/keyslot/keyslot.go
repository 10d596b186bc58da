// Package keyslot maps keys to the slots of a cluster, and finds keys for given slots.
package keyslot

import "strings"

// Count is the number of slots.
const Count = 16384

// Of returns the cluster slot of a key, which may be given in parts. It uses the CRC16 of the hash tag, or of the whole
// key if there is no tag (https://redis.io/docs/latest/operate/oss_and_stack/reference/cluster-spec/).
func Of(parts ...string) int {
	for _, part := range parts {
		if strings.IndexByte(part, '{') >= 0 {
			parts = []string{hashedPart(strings.Join(parts, ""))}
			break
		}
	}
	crc := uint16(0)
	for _, part := range parts {
		for i := range len(part) {
			crc = crc<<8 ^ crc16[byte(crc>>8)^part[i]]
		}
	}
	return int(crc % Count)
}

// hashedPart returns the text between the first "{" and the next "}", or the whole key if that text is missing or
// empty.
func hashedPart(key string) string {
	if _, after, ok := strings.Cut(key, "{"); ok {
		if tag, _, ok := strings.Cut(after, "}"); ok && tag != "" {
			return tag
		}
	}
	return key
}

// crc16 is the table of CRC16-XMODEM: polynomial 0x1021, initial value 0, not reflected.
var crc16 = func() (table [256]uint16) {
	for i := range table {
		crc := uint16(i) << 8
		for range 8 {
			if crc&0x8000 != 0 {
				crc = crc<<1 ^ 0x1021
			} else {
				crc <<= 1
			}
		}
		table[i] = crc
	}
	return table
}()

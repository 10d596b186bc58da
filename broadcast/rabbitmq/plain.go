package rabbitmq

import "strings"

// randomIDLength is the least length of rand.Text, with which the message IDs of every release begin.
const randomIDLength = 26

// isBusID reports whether a message ID is that of a frame or a marker. Only such a message can prove, by arriving
// again, that the broker has lost nothing. Another program's plain message may have no ID, or always the same one.
func isBusID(id string) bool {
	random, _, _ := strings.Cut(id, "-")
	return len(random) >= randomIDLength && strings.Trim(random, "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567") == ""
}

// noProof stands for the ID of the last frame while only plain messages have arrived. No frame has this ID, so a
// reconnect then reports a loss.
const noProof = "none"

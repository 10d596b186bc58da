package broadcast

// MaxPayload returns the largest payload, in bytes, of a message without headers. It is less than
// Options.MaxFrameBytes, and decreases if the broker turns out to have a lower limit.
func (b *Bus) MaxPayload(topic string) int {
	overhead := frameOverhead(frameHeader(kindData, b.options.Origin, b.epoch, topic)) + recordOverhead
	return max(b.frameLimit(topic)-overhead-maxRecordHeader, 0)
}

// frameLimit returns the size of the largest frame: Options.MaxFrameBytes, or a lower limit learned from the broker.
func (b *Bus) frameLimit(topic string) int {
	limit := b.options.MaxFrameBytes
	if l, ok := b.options.Transport.(Limiter); ok {
		if learned := l.FrameLimit(topic); learned > 0 {
			limit = min(limit, learned)
		}
	}
	return limit
}

// fitsAnywhere is a message size, in bytes, that every broker accepts. Messages up to this size skip the lookup of the
// frame limit.
const fitsAnywhere = 256

// largestRecord returns the size of the largest encoded message that fits in a frame under the current limit.
func (s *sender) largestRecord() int {
	return max(s.bus.frameLimit(s.topic)-frameOverhead(s.dataHeader)-recordOverhead, 0)
}

// recordSizeHint estimates the size of an encoded message.
func recordSizeHint(m *Message) int {
	size := 16 + len(m.Type) + len(m.Payload)
	for name, value := range m.Headers {
		size += 6 + len(name) + len(value)
	}
	return size
}

// fitsWithHeaders reports whether a message stays within all limits if it gets these headers.
func (b *Bus) fitsWithHeaders(m *Message, headers map[string]string) bool {
	candidate := Message{Topic: m.Topic, Type: m.Type, Headers: headers, Payload: m.Payload}
	if validateMessage(&candidate) != nil {
		return false
	}
	size := recordSizeHint(&candidate)
	return size <= fitsAnywhere || size <= b.MaxPayload(m.Topic)+maxRecordHeader
}

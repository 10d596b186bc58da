package goredis

import (
	"bytes"
	"strconv"
	"strings"
)

// A messageScanner finds the Pub/Sub messages in a stream of RESP2 or RESP3, which may arrive in any pieces.
// A message is an array or a push of these bulk strings:
//
//	message   channel  payload
//	smessage  channel  payload
//	pmessage  pattern  channel  payload
type messageScanner struct {
	subscriber subscriber
	state      scanState
	expects    element
	text       []byte // the beginning of the current line or bulk string
	remaining  int    // how many bytes of the current bulk string are still to come
}

type scanState uint8

const (
	atType      scanState = iota // before the first byte of a value
	inHeader                     // in the first line of a value
	inBulk                       // in the data of a bulk string
	inBulkEnd                    // in the line break after that data
	notProtocol                  // not RESP, as when a hook above adds TLS; every read counts as a message
)

// An element says which part of a Pub/Sub message the next bulk string would be.
type element uint8

const (
	otherElement element = iota
	kindElement
	patternElement
	channelElement
)

const (
	respTypes = "+-:$*_#,(!=%~|>"

	// maxText limits how many bytes of a line or bulk string the scanner buffers. Channel names are cut to this length,
	// so a longer entry of Options.UnorderedPrefixes matches no channel.
	maxText = 1024
)

func (s *messageScanner) scan(data []byte) {
	for len(data) > 0 {
		switch s.state {
		case atType:
			s.enter(inHeader)
			if strings.IndexByte(respTypes, data[0]) < 0 {
				s.enter(notProtocol)
			}
		case inHeader:
			line, rest, complete := bytes.Cut(data, []byte("\n"))
			s.keep(line)
			data = rest
			if complete {
				s.endHeader()
			}
		case inBulk:
			n := min(s.remaining, len(data))
			s.keep(data[:n])
			data = data[n:]
			s.remaining -= n
			if s.remaining == 0 {
				s.endBulk()
			}
		case inBulkEnd:
			if data[0] == '\n' {
				s.enter(atType)
			}
			data = data[1:]
		case notProtocol:
			s.subscriber.noteMessage("")
			return
		}
	}
}

func (s *messageScanner) enter(state scanState) {
	s.state = state
	s.text = s.text[:0]
}

func (s *messageScanner) keep(data []byte) {
	s.text = append(s.text, data[:min(len(data), maxText-len(s.text))]...)
}

func (s *messageScanner) endHeader() {
	respType := s.text[0]
	if respType == '$' || respType == '=' || respType == '!' {
		s.beginBulk(bytes.TrimSpace(s.text[1:]))
		return
	}
	s.expects = otherElement
	if respType == '*' || respType == '>' {
		s.expects = kindElement
	}
	s.enter(atType)
}

func (s *messageScanner) beginBulk(digits []byte) {
	switch length, err := strconv.Atoi(string(digits)); {
	case err != nil:
		s.enter(notProtocol)
	case length < 0: // the null bulk string
		s.expects = otherElement
		s.enter(atType)
	default:
		s.remaining = length
		s.enter(inBulk)
	}
}

func (s *messageScanner) endBulk() {
	next := otherElement
	switch s.expects {
	case kindElement:
		switch string(s.text) {
		case "message", "smessage":
			next = channelElement
		case "pmessage":
			next = patternElement
		}
	case patternElement:
		next = channelElement
	case channelElement:
		s.subscriber.noteMessage(string(s.text))
	}
	s.expects = next
	s.enter(inBulkEnd)
}

package goredis

import (
	"slices"
	"sync"
	"weak"
)

// hiddenClients are the clients of one result of NewHook. A framework may add that hook to clients of different servers
// or databases. So each client gets its own attachment, which verifies it.
type hiddenClients struct {
	first         *attachment
	unidentified  *attachment // for the chains whose client is unknown; it is never verified
	newAttachment func() *attachment

	mu    sync.Mutex
	count int                        // how often the hook was added
	later []weak.Pointer[attachment] // a discarded client frees its attachment
}

// attachmentFor returns the attachment of the client for which go-redis builds a chain. With several clients, only
// AddHook tells them apart. So their clones and automatic pipelines only report their writes.
func (s *hiddenClients) attachmentFor(p purpose, next any) *attachment {
	s.mu.Lock()
	defer s.mu.Unlock()
	isBeingAdded := p == forAddHook && belongsToGoRedis(next)
	if isBeingAdded {
		s.count++
	}
	switch {
	case s.count <= 1:
		return s.first
	case p != forAddHook:
		return s.unidentified
	}
	added := s.newAttachment()
	s.later = slices.DeleteFunc(s.later, func(other weak.Pointer[attachment]) bool { return other.Value() == nil })
	s.later = append(s.later, weak.Make(added))
	return added
}

// all returns the attachments, and whether there have been several clients.
func (s *hiddenClients) all() (attachments []*attachment, several bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	attachments = append(attachments, s.first)
	for _, pointer := range s.later {
		if a := pointer.Value(); a != nil {
			attachments = append(attachments, a)
		}
	}
	return attachments, s.count > 1
}

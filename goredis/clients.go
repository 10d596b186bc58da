package goredis

import (
	"slices"
	"sync"
	"weak"
)

// hiddenClients tracks the clients to which a framework has added one hook from NewHook. Those clients may use
// different servers or databases. So each client gets its own attachment, and is verified separately.
type hiddenClients struct {
	first         *attachment
	unidentified  *attachment // for chains whose client is unknown; it never answers from L1
	newAttachment func() *attachment

	mu    sync.Mutex
	count int                        // how many clients the hook was added to
	later []weak.Pointer[attachment] // weak, so that a discarded client's attachment is freed
}

// attachmentFor returns the attachment of the client for which go-redis is building a chain. If the hook has several
// clients, they can be told apart only during AddHook. Their clones and automatic pipelines then report writes, but get
// no hits.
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

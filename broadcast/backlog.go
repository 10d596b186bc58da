package broadcast

// A backlog holds the messages of one lane that wait for a frame, oldest first. It is a linked list, so that a Publish
// call that gives up removes its message in constant time. The lane's mutex guards it.
type backlog struct{ first, last *outgoing }

// backlogLinks are the neighbors of a message. Both are nil outside a backlog.
type backlogLinks struct{ previous, next *outgoing }

func (b *backlog) contains(o *outgoing) bool { return o.previous != nil || b.first == o }

func (b *backlog) pushBack(o *outgoing) {
	b.link(b.last, o)
	b.link(o, nil)
}

func (b *backlog) pushFront(o *outgoing) {
	b.link(o, b.first)
	b.link(nil, o)
}

func (b *backlog) remove(o *outgoing) {
	b.link(o.previous, o.next)
	o.backlogLinks = backlogLinks{}
}

// link makes two messages neighbors. nil stands for an end of the list.
func (b *backlog) link(earlier, later *outgoing) {
	if earlier == nil {
		b.first = later
	} else {
		earlier.next = later
	}
	if later == nil {
		b.last = earlier
	} else {
		later.previous = earlier
	}
}

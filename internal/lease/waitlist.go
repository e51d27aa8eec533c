package lease

// waitList has the waiters of an entry, in the order in which they came. Locker.mu protects it.
//
// It is a linked list, because any waiter can give up at any time. If 50,000 of them share a context that ends, they need
// 0.3 s to leave, but 5 s with a slice. The links are fields of the waiters, because container/list would allocate an
// element for each one. That would make BenchmarkHot about 6 % slower.
type waitList struct {
	first, last *waiter
}

// waitLinks is the position of a waiter in a waitList.
type waitLinks struct {
	listed     bool // the waiter is in a list
	prev, next *waiter
}

// add puts w behind all others.
func (list *waitList) add(w *waiter) {
	w.waitLinks = waitLinks{listed: true, prev: list.last}
	if list.last == nil {
		list.first = w
	} else {
		list.last.next = w
	}
	list.last = w
}

// remove takes out w, which must be in the list.
func (list *waitList) remove(w *waiter) {
	if w.prev == nil {
		list.first = w.next
	} else {
		w.prev.next = w.next
	}
	if w.next == nil {
		list.last = w.prev
	} else {
		w.next.prev = w.prev
	}
	w.waitLinks = waitLinks{}
}

package heapsize

import (
	"math/bits"
	"reflect"
)

// These constants describe Go's map layout. Slots come in groups of eight, with one control word. A small map is one
// group. A larger map has tables of up to 1,024 slots, which are at most 7/8 full. TestMaps checks the constants
// against the heap.
const (
	mapHeader    = 48
	tableHeader  = 48
	groupSlots   = 8
	groupControl = 8
	tableSlots   = 1024
	inlineMost   = 128 // a larger key or element is allocated separately
)

func (w *walk) ofMap(p *plan, v reflect.Value) int64 {
	if v.CanInterface() && w.ledger == nil {
		switch m := v.Interface().(type) { // the most common types skip reflection
		case map[string]any:
			return ofStringMap(w, m, w.ofAny)
		case map[string]string:
			return ofStringMap(w, m, func(e string) int64 { return allocated(len(e), false) })
		}
	}
	if !w.reaches(v) {
		return 0
	}
	t, key, elem := v.Type(), p.key, p.elem
	keySize, keyApart := slot(key)
	elemSize, elemApart := slot(elem)
	align := max(t.Key().Align(), t.Elem().Align())
	slotSize := (keySize + elemSize + align - 1) / align * align
	size := mapBytes(v.Len(), slotSize, key.pointers || elem.pointers || keyApart+elemApart > 0) + int64(v.Len())*(keyApart+elemApart)
	if key.leaf && elem.leaf {
		return size
	}
	readable := v.CanInterface()
	k, e := reflect.New(t.Key()).Elem(), reflect.New(t.Elem()).Elem()
	for entries := v.MapRange(); entries.Next(); {
		if !key.leaf {
			if readable {
				k.SetIterKey(entries)
			} else {
				k = entries.Key()
			}
			size += w.measure(key, k)
		}
		if !elem.leaf {
			if readable {
				e.SetIterValue(entries)
			} else {
				e = entries.Value()
			}
			size += w.measure(elem, e)
		}
	}
	return size
}

// ofStringMap measures a map with string keys and elements of two words: a string or an interface.
func ofStringMap[E any](w *walk, m map[string]E, ofElement func(E) int64) int64 {
	if !w.reaches(reflect.ValueOf(m)) {
		return 0
	}
	size := mapBytes(len(m), 32, true)
	for k, e := range m {
		size += allocated(len(k), false) + ofElement(e)
	}
	return size
}

// slot returns the bytes that a map key or element takes in its slot, and in a separate allocation.
func slot(p *plan) (inline int, apart int64) {
	if p.size > inlineMost {
		return bits.UintSize / 8, allocated(p.size, p.pointers)
	}
	return p.size, 0
}

func mapBytes(n, slotSize int, pointers bool) int64 {
	group := groupControl + groupSlots*slotSize
	switch {
	case n == 0:
		return mapHeader
	case n <= groupSlots:
		return mapHeader + allocated(group, pointers)
	}
	slots := 1 << bits.Len(uint((n*8+6)/7-1)) // the smallest power of two that n entries fill to at most 7/8
	tables := max(slots/tableSlots, 1)
	return mapHeader + int64(tables)*(tableHeader+8+allocated(slots/tables/groupSlots*group, pointers))
}

// Package entries owns a cache's part of L1: the Record of each entry, and the rules for how long an entry is kept, and
// when it is due for a refresh.
//
// It calls L1, sends nothing, and knows no read or flight.
package entries

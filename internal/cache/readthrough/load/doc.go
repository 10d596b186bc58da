// Package load calls the user's Load or LoadMany, and turns what they return into outcomes.
//
// It owns what a loader can reach through its context (Previous and LimitTTL), and the warnings about a loader's
// mistakes. It calls only the loader, the hooks and package entries. It sees no flight.
package load

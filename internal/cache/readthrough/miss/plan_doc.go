// Package plan has the values that pass between a reader and the stages of its miss: the Plan of the read, with its
// Rules and its Schedule, and the Outcome of a flight.
//
// The reader writes a Plan, and the stages only read it. The package calls no stage, and sends nothing.
package miss

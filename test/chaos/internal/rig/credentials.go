package rig

import (
	"sync/atomic"
)

// Credentials are what nodes connect with. Faults change them.
type Credentials struct{ password atomic.Pointer[string] }

// Set changes the password.
func (c *Credentials) Set(password string) { c.password.Store(&password) }

// Get returns the password.
func (c *Credentials) Get() string { return *c.password.Load() }

package errs

import (
	"errors"
	"syscall"
)

// Sockets on Windows fail with these numbers, which do not match syscall.ECONNREFUSED and its like (golang/go#45621).
// No other system uses them, so they need no build tag.
const (
	windowsAborted syscall.Errno = 10053 // WSAECONNABORTED: the peer has answered a write with a reset
	windowsReset   syscall.Errno = 10054 // WSAECONNRESET
	windowsRefused syscall.Errno = 10061 // WSAECONNREFUSED
)

// IsRefused reports whether a dial has failed because nothing listens at the address.
func IsRefused(err error) bool {
	return errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, windowsRefused)
}

// IsReset reports whether the peer has reset a connection.
func IsReset(err error) bool {
	return errors.Is(err, syscall.ECONNRESET) || errors.Is(err, windowsReset) || errors.Is(err, windowsAborted)
}

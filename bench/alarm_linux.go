package main

import (
	"errors"
	"os"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// An alarm sleeps more exactly than time.Sleep, which wakes an idle process up to 1 ms late. That delay would hide the
// latency of a hit. An alarm is a timerfd, so it wakes its goroutine through the network poller, as a request does.
type alarm struct {
	timer  *os.File
	poller syscall.RawConn
	err    error
}

func newAlarm() (*alarm, error) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("timerfd_create", err)
	}
	timer := os.NewFile(uintptr(fd), "alarm")
	poller, err := timer.SyscallConn()
	if err != nil {
		return nil, errors.Join(err, timer.Close())
	}
	return &alarm{timer: timer, poller: poller}, nil
}

// sleep returns at once after an error, which close reports.
func (a *alarm) sleep(d time.Duration) {
	if d > 0 && a.err == nil {
		a.err = a.await(d)
	}
}

// await never reads the timer, because setting it clears its last expiry.
func (a *alarm) await(d time.Duration) error {
	end := time.Now().Add(d)
	var isSet bool
	var setErr error
	waitErr := a.poller.Read(func(fd uintptr) (done bool) {
		if isSet {
			return !time.Now().Before(end)
		}
		isSet = true
		setErr = setTimer(fd, d)
		return setErr != nil
	})
	return errors.Join(setErr, waitErr)
}

// setTimer makes a raw system call. An ordinary one also wakes the runtime's monitor thread, which added over half to
// the generator's CPU time.
func setTimer(fd uintptr, d time.Duration) error {
	once := unix.ItimerSpec{Value: unix.NsecToTimespec(d.Nanoseconds())}
	_, _, errno := unix.RawSyscall6(unix.SYS_TIMERFD_SETTIME, fd, 0, uintptr(unsafe.Pointer(&once)), 0, 0, 0)
	if errno != 0 {
		return os.NewSyscallError("timerfd_settime", errno)
	}
	return nil
}

func (a *alarm) close() error { return errors.Join(a.err, a.timer.Close()) }

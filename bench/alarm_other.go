//go:build !linux

package main

import "time"

// An alarm is time.Sleep on the systems that have no timerfd. The row of the generator shows its delay.
type alarm struct{}

func newAlarm() (*alarm, error) { return new(alarm), nil }

func (*alarm) sleep(d time.Duration) { time.Sleep(d) }

func (*alarm) close() error { return nil }

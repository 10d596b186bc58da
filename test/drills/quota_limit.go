package main

import (
	"os"
	"syscall"
	"time"
)

const (
	quotaPeriod = 100 * time.Millisecond // the default of Kubernetes and Docker
	quotaTick   = 4 * time.Millisecond   // how often the kernel looks, too
)

// A cpuLimit imitates a cgroup's quota, and needs no privileges. Once a process has used its CPU time of a period, it
// is stopped until the next period. So its share does not depend on the machine's other work.
type cpuLimit struct {
	process *os.Process
	share   time.Duration // of each period

	budget  time.Duration // negative after an overdraft, which later periods repay
	used    time.Duration // the process's CPU time at the last tick
	renewed time.Time     // when the period began
	stopped bool
}

// tick stops or resumes the process. A paused process stays stopped.
func (l *cpuLimit) tick(paused bool) error {
	used, err := cpuTime(l.process.Pid)
	if err != nil {
		return err
	}
	l.charge(time.Now(), used)
	return l.setStopped(paused || l.budget <= 0)
}

// charge updates the budget. Unused time does not carry over to the next period.
func (l *cpuLimit) charge(now time.Time, used time.Duration) {
	l.budget -= used - l.used
	l.used = used
	periods := now.Sub(l.renewed) / quotaPeriod
	l.budget = min(l.budget+periods*l.share, l.share)
	l.renewed = l.renewed.Add(periods * quotaPeriod)
}

func (l *cpuLimit) setStopped(stop bool) error {
	if stop == l.stopped {
		return nil
	}
	l.stopped = stop
	if stop {
		return l.process.Signal(syscall.SIGSTOP)
	}
	return l.process.Signal(syscall.SIGCONT)
}

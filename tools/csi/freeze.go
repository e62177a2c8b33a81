package main

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	freezeTimeout = 30 * time.Second
	// A process in vfork does not stop while its child is stopped, so an attempt must be able to end.
	attemptTimeout = time.Second
)

// frozen has the processes that got SIGSTOP, by PID. A handle never reaches a later process with that PID.
type frozen map[int]*os.Process

// withWritersFrozen stops the containers that mount a volume while action runs. A copy made by
// action then shows one instant, like the snapshot of a real disk.
func withWritersFrozen(volume disk, action func() error) error {
	for deadline := time.Now().Add(freezeTimeout); time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
		writers := frozen{}
		if writers.freeze(volume) {
			defer writers.thaw()
			return action()
		}
		writers.thaw()
	}
	return status.Errorf(codes.Aborted, "cannot stop the writers of %s", volume.id())
}

// freeze reports whether every writer has stopped in time.
func (f frozen) freeze(volume disk) bool {
	// A process can fork between the listing and its stop, so two listings in a row must find none that runs.
	quiet := 0
	for deadline := time.Now().Add(attemptTimeout); time.Now().Before(deadline); time.Sleep(2 * time.Millisecond) {
		quiet++
		for _, pid := range writersOf(volume) {
			if isRunning(pid) {
				quiet = 0
				f.stop(pid)
			}
		}
		if quiet == 2 {
			return true
		}
	}
	return false
}

func (f frozen) stop(pid int) {
	if f[pid] == nil {
		// This never fails on Linux.
		f[pid], _ = os.FindProcess(pid)
	}
	// The process may have exited.
	_ = f[pid].Signal(syscall.SIGSTOP)
}

func (f frozen) thaw() {
	for _, process := range f {
		_ = process.Signal(syscall.SIGCONT)
		_ = process.Release()
	}
}

// isRunning reports whether a thread of the process is neither stopped nor dead.
func isRunning(pid int) bool {
	threads, _ := filepath.Glob(filepath.Join("/proc", strconv.Itoa(pid), "task", "*", "stat"))
	for _, thread := range threads {
		stat, _ := os.ReadFile(thread)
		// The state follows the name, which can contain any character.
		_, fields, found := strings.CutLast(string(stat), ") ")
		if found && !strings.ContainsAny(fields[:1], "TtZX") {
			return true
		}
	}
	return false
}

// writersOf returns the processes of the containers that mount the volume, on any node.
func writersOf(volume disk) []int {
	var found []int
	processes, _ := filepath.Glob("/proc/[0-9]*")
	for _, process := range processes {
		// A node's own processes see every volume, and only they see this directory.
		if _, err := os.Stat(filepath.Join(process, "root/run/node/parts")); err == nil {
			continue
		}
		mounts, _ := os.ReadFile(filepath.Join(process, "mountinfo"))
		if strings.Contains(string(mounts), "/volumes/"+volume.id()+"/data") {
			pid, _ := strconv.Atoi(filepath.Base(process))
			found = append(found, pid)
		}
	}
	return found
}

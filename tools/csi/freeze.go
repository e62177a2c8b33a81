package main

import (
	"os"
	"path/filepath"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const freezeTimeout = 10 * time.Second

// withWritersFrozen pauses the containers that mount a volume while action runs. A copy made by
// action then shows one instant, like the snapshot of a real disk.
func withWritersFrozen(volume disk, action func() error) error {
	for state := range freezersOf(volume) {
		defer os.WriteFile(state, []byte("THAWED"), 0)
		if err := freeze(state); err != nil {
			return err
		}
	}
	return action()
}

func freeze(state string) error {
	for deadline := time.Now().Add(freezeTimeout); time.Now().Before(deadline); time.Sleep(5 * time.Millisecond) {
		if err := os.WriteFile(state, []byte("FROZEN"), 0); os.IsNotExist(err) {
			// The container has exited.
			return nil
		}
		if current, _ := os.ReadFile(state); strings.TrimSpace(string(current)) == "FROZEN" {
			return nil
		}
	}
	return status.Errorf(codes.Aborted, "cannot freeze %s", filepath.Dir(state))
}

// freezersOf returns the freezer.state file of each container that mounts the volume.
func freezersOf(volume disk) map[string]bool {
	found := map[string]bool{}
	processes, _ := filepath.Glob("/proc/[0-9]*")
	for _, process := range processes {
		mounts, _ := os.ReadFile(filepath.Join(process, "mountinfo"))
		if !strings.Contains(string(mounts), "/volumes/"+volume.id()+"/data") {
			continue
		}
		groups, _ := os.ReadFile(filepath.Join(process, "cgroup"))
		for line := range strings.Lines(string(groups)) {
			// The node's own processes are in the root group, and see every mount.
			if _, group, ok := strings.Cut(strings.TrimSpace(line), ":freezer:"); ok && group != "/" {
				found[filepath.Join("/sys/fs/cgroup/freezer", group, "freezer.state")] = true
			}
		}
	}
	return found
}

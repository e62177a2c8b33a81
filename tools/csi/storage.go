package main

import (
	"errors"
	"io/fs"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// storage is a directory with these entries:
//
//	volumes/ID/data/      the files of a volume
//	volumes/ID/size       its nominal size in bytes, which is enforced only with enforceSize
//	volumes/ID/zone       its zone, if the sandbox has several
//	snapshots/ID/         the same for a snapshot, with its source and its kind
//	faults/NAME           injects a fault for every volume
//	faults/NAME.VOLUME    injects a fault for one volume
type storage string

// disk is the directory of one volume or snapshot.
type disk string

func openStorage(root string) (storage, error) {
	for _, name := range []string{"volumes", "snapshots", "faults", "incomplete"} {
		if err := os.MkdirAll(filepath.Join(root, name), 0o755); err != nil {
			return "", err
		}
	}
	return storage(root), nil
}

// volume ignores what follows a '#', so that several handles can name one share.
func (s storage) volume(id string) (disk, error) {
	share, _, _ := strings.Cut(id, "#")
	return s.disk("volumes", share)
}

func (s storage) snapshot(id string) (disk, error) { return s.disk("snapshots", id) }

func (s storage) disk(kind, id string) (disk, error) {
	if !filepath.IsLocal(id) || id == "." || strings.Contains(id, "/") {
		return "", status.Errorf(codes.InvalidArgument, "invalid ID %q", id)
	}
	return disk(filepath.Join(string(s), kind, id)), nil
}

// fault returns the content of a fault file, and whether the file exists.
func (s storage) fault(name, volume string) (string, bool) {
	for _, file := range []string{name, name + "." + volume} {
		if text, err := os.ReadFile(filepath.Join(string(s), "faults", file)); err == nil {
			return strings.TrimSpace(string(text)), true
		}
	}
	return "", false
}

// create makes a disk with a copy of the source's files, or an empty disk if the source is "".
// The disk appears atomically.
func (s storage) create(target, source disk, size int64) error {
	incomplete, err := os.MkdirTemp(filepath.Join(string(s), "incomplete"), "")
	if err != nil {
		return err
	}
	defer os.RemoveAll(incomplete)
	if source == "" {
		err = os.Mkdir(disk(incomplete).data(), 0o755)
	} else if output, failed := exec.Command("cp", "--archive", source.data(), incomplete).CombinedOutput(); failed != nil {
		err = status.Errorf(codes.Internal, "cannot copy %s: %s", source.id(), output)
	}
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(incomplete, "size"), []byte(strconv.FormatInt(size, 10)), 0o644); err != nil {
		return err
	}
	log.Printf("creating %s", target)
	return os.Rename(incomplete, string(target))
}

func (d disk) id() string   { return filepath.Base(string(d)) }
func (d disk) data() string { return filepath.Join(string(d), "data") }

// describe returns the size and creation time, or a NotFound error.
func (d disk) describe() (int64, time.Time, error) {
	file := filepath.Join(string(d), "size")
	info, err := os.Stat(file)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, time.Time{}, status.Errorf(codes.NotFound, "%s does not exist in the storage system", d.id())
	} else if err != nil {
		return 0, time.Time{}, err
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return 0, time.Time{}, err
	}
	size, err := strconv.ParseInt(string(text), 10, 64)
	return size, info.ModTime(), err
}

func (d disk) exists() bool {
	_, _, err := d.describe()
	return err == nil
}

func (d disk) remove() error {
	log.Printf("deleting %s", d)
	// This fails unless the size of the volume is enforced.
	_ = syscall.Unmount(d.data(), syscall.MNT_DETACH)
	return os.RemoveAll(string(d))
}

func (d disk) attribute(name string) string {
	text, _ := os.ReadFile(filepath.Join(string(d), name))
	return string(text)
}

func (d disk) setAttribute(name, value string) error {
	return os.WriteFile(filepath.Join(string(d), name), []byte(value), 0o644)
}

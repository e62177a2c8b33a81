package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	zoneKey = "topology.kubernetes.io/zone"
	// The text of this fault is the number of seconds until a full snapshot is ready.
	// An incremental snapshot needs a quarter of that.
	faultSlow = "slow-snapshots"
	// While this fault exists, a missing disk is reported with the codes of the driver for EBS.
	faultEBS = "ebs-errors"
)

// ownZone is empty unless the sandbox has several zones.
func ownZone() string { return os.Getenv("ZONE") }

func topologyOf(zone string) *csi.Topology {
	if zone == "" {
		return nil
	}
	return &csi.Topology{Segments: map[string]string{zoneKey: zone}}
}

// place puts a new volume in the zone that the provisioner prefers, and returns the volume's topology.
func place(volume disk, wanted *csi.TopologyRequirement) ([]*csi.Topology, error) {
	if preferred := wanted.GetPreferred(); len(preferred) > 0 && volume.attribute("zone") == "" {
		if err := volume.setAttribute("zone", preferred[0].Segments[zoneKey]); err != nil {
			return nil, err
		}
	}
	if topology := topologyOf(volume.attribute("zone")); topology != nil {
		return []*csi.Topology{topology}, nil
	}
	return nil, nil
}

func checkZone(volume disk) error {
	if zone := volume.attribute("zone"); zone != "" && zone != ownZone() {
		return status.Errorf(codes.Internal, "InvalidVolume.ZoneMismatch: %s is in %s", volume.id(), zone)
	}
	return nil
}

// limitSize gives an empty volume a file system of its size. Its files are visible only on the node.
func limitSize(volume disk, size int64) error {
	return syscall.Mount("tmpfs", volume.data(), "tmpfs", 0, fmt.Sprintf("size=%d,mode=755", size))
}

// bill records whether a new snapshot is full, which it is unless the volume has another one.
func (s storage) bill(snapshot, volume disk) error {
	kind := "full"
	others, _ := filepath.Glob(filepath.Join(string(s), "snapshots", "*"))
	for _, other := range others {
		if disk(other).attribute("source") == volume.id() {
			kind = "incremental"
		}
	}
	if err := snapshot.setAttribute("source", volume.id()); err != nil {
		return err
	}
	return snapshot.setAttribute("kind", kind)
}

func (s storage) isUploading(snapshot disk, created time.Time) bool {
	text, _ := s.fault(faultSlow, snapshot.attribute("source"))
	seconds, _ := strconv.Atoi(text)
	upload := time.Duration(seconds) * time.Second
	if snapshot.attribute("kind") == "incremental" {
		upload /= 4
	}
	return upload > 0 && time.Since(created) < upload
}

// asCloudError rewrites the error about a missing volume, if a fault asks for that.
func (s storage) asCloudError(err error, volume disk) error {
	if _, isEBS := s.fault(faultEBS, volume.id()); isEBS && status.Code(err) == codes.NotFound {
		return status.Errorf(codes.Internal, "api error InvalidVolume.NotFound: %s", volume.id())
	}
	return err
}

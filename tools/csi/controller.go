package main

import (
	"context"
	"strconv"
	"sync"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"
)

const (
	// While this fault exists, CreateSnapshot fails with the file's text, like an exhausted quota.
	faultRefuse = "refuse-snapshots"
	// While this fault exists, new snapshots do not become ready.
	faultNotReady = "snapshots-not-ready"
	// While this fault exists, the driver cannot list snapshots, so the sidecar calls any handle ready.
	faultNoList = "no-list-snapshots"
)

type controller struct {
	csi.UnimplementedControllerServer
	disks storage
	// Serializes changes, because a sidecar repeats a call that takes long.
	mutex sync.Mutex
}

func (c *controller) ControllerGetCapabilities(context.Context, *csi.ControllerGetCapabilitiesRequest) (*csi.ControllerGetCapabilitiesResponse, error) {
	supports := func(call csi.ControllerServiceCapability_RPC_Type) *csi.ControllerServiceCapability {
		return &csi.ControllerServiceCapability{
			Type: &csi.ControllerServiceCapability_Rpc{Rpc: &csi.ControllerServiceCapability_RPC{Type: call}},
		}
	}
	all := []*csi.ControllerServiceCapability{
		supports(csi.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME),
		supports(csi.ControllerServiceCapability_RPC_CREATE_DELETE_SNAPSHOT),
	}
	if _, cannotList := c.disks.fault(faultNoList, ""); !cannotList {
		all = append(all, supports(csi.ControllerServiceCapability_RPC_LIST_SNAPSHOTS))
	}
	return &csi.ControllerGetCapabilitiesResponse{Capabilities: all}, nil
}

// CreateVolume rounds the size up to the StorageClass parameter minimumBytes, as cloud disks do.
// With the parameter shareName or folder, all volumes of the class are that share, which is deleted with any of them.
// With enforceSize, a volume that starts empty can become full.
func (c *controller) CreateVolume(_ context.Context, request *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	id := request.Name
	if share := request.Parameters["shareName"] + request.Parameters["folder"]; share != "" {
		id = share + "#" + id
	}
	volume, err := c.disks.volume(id)
	if err != nil {
		return nil, err
	}
	minimum, _ := strconv.ParseInt(request.Parameters["minimumBytes"], 10, 64)
	size := max(request.GetCapacityRange().GetRequiredBytes(), minimum)
	if !volume.exists() {
		var source disk
		if snapshot := request.GetVolumeContentSource().GetSnapshot(); snapshot != nil {
			if source, err = c.disks.snapshot(snapshot.SnapshotId); err != nil {
				return nil, err
			}
			if _, _, err := source.describe(); err != nil {
				return nil, err
			}
		}
		if err := c.disks.create(volume, source, size); err != nil {
			return nil, err
		}
		if source == "" && request.Parameters["enforceSize"] == "true" {
			if err := limitSize(volume, size); err != nil {
				return nil, err
			}
		}
	}
	topology, err := place(volume, request.AccessibilityRequirements)
	return &csi.CreateVolumeResponse{Volume: &csi.Volume{
		VolumeId: id, CapacityBytes: size, ContentSource: request.VolumeContentSource, AccessibleTopology: topology,
	}}, err
}

func (c *controller) DeleteVolume(_ context.Context, request *csi.DeleteVolumeRequest) (*csi.DeleteVolumeResponse, error) {
	return &csi.DeleteVolumeResponse{}, c.remove(c.disks.volume(request.VolumeId))
}

func (c *controller) DeleteSnapshot(_ context.Context, request *csi.DeleteSnapshotRequest) (*csi.DeleteSnapshotResponse, error) {
	return &csi.DeleteSnapshotResponse{}, c.remove(c.disks.snapshot(request.SnapshotId))
}

func (c *controller) remove(target disk, err error) error {
	if err != nil {
		return err
	}
	c.mutex.Lock()
	defer c.mutex.Unlock()
	return target.remove()
}

func (c *controller) CreateSnapshot(_ context.Context, request *csi.CreateSnapshotRequest) (*csi.CreateSnapshotResponse, error) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	snapshot, err := c.disks.snapshot(request.Name)
	if err != nil {
		return nil, err
	}
	if !snapshot.exists() {
		if err := c.take(snapshot, request.SourceVolumeId); err != nil {
			return nil, err
		}
	}
	result, err := describeSnapshot(snapshot)
	if err != nil {
		return nil, err
	}
	_, notReady := c.disks.fault(faultNotReady, request.SourceVolumeId)
	notReady = notReady || c.disks.isUploading(snapshot, result.CreationTime.AsTime())
	result.SourceVolumeId, result.ReadyToUse = request.SourceVolumeId, !notReady
	return &csi.CreateSnapshotResponse{Snapshot: result}, nil
}

func (c *controller) take(snapshot disk, volumeID string) error {
	if message, refused := c.disks.fault(faultRefuse, volumeID); refused {
		return status.Error(codes.ResourceExhausted, message)
	}
	volume, err := c.disks.volume(volumeID)
	if err != nil {
		return err
	}
	size, _, err := volume.describe()
	if err != nil {
		return c.disks.asCloudError(err, volume)
	}
	if err := withWritersFrozen(volume, func() error { return c.disks.create(snapshot, volume, size) }); err != nil {
		return err
	}
	return c.disks.bill(snapshot, volume)
}

// ListSnapshots supports only the lookup by ID, which is what the snapshotter sidecar uses.
func (c *controller) ListSnapshots(_ context.Context, request *csi.ListSnapshotsRequest) (*csi.ListSnapshotsResponse, error) {
	snapshot, err := c.disks.snapshot(request.SnapshotId)
	if err != nil {
		return nil, err
	}
	found, err := describeSnapshot(snapshot)
	if status.Code(err) == codes.NotFound {
		return &csi.ListSnapshotsResponse{}, nil
	} else if err != nil {
		return nil, err
	}
	return &csi.ListSnapshotsResponse{Entries: []*csi.ListSnapshotsResponse_Entry{{Snapshot: found}}}, nil
}

func describeSnapshot(snapshot disk) (*csi.Snapshot, error) {
	size, created, err := snapshot.describe()
	if err != nil {
		return nil, err
	}
	return &csi.Snapshot{SnapshotId: snapshot.id(), SizeBytes: size, CreationTime: timestamppb.New(created), ReadyToUse: true}, nil
}

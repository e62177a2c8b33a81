package main

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"syscall"

	"github.com/container-storage-interface/spec/lib/go/csi"
)

type node struct {
	csi.UnimplementedNodeServer
	disks storage
}

func (node) NodeGetInfo(context.Context, *csi.NodeGetInfoRequest) (*csi.NodeGetInfoResponse, error) {
	name, err := os.Hostname()
	return &csi.NodeGetInfoResponse{NodeId: name + ownZone(), AccessibleTopology: topologyOf(ownZone())}, err
}

func (node) NodeGetCapabilities(context.Context, *csi.NodeGetCapabilitiesRequest) (*csi.NodeGetCapabilitiesResponse, error) {
	return &csi.NodeGetCapabilitiesResponse{}, nil
}

func (n node) NodePublishVolume(_ context.Context, request *csi.NodePublishVolumeRequest) (*csi.NodePublishVolumeResponse, error) {
	volume, err := n.disks.volume(request.VolumeId)
	if err != nil {
		return nil, err
	}
	if _, _, err := volume.describe(); err != nil {
		return nil, n.disks.asCloudError(err, volume)
	}
	if err := checkZone(volume); err != nil {
		return nil, err
	}
	// The kubelet may repeat the call, so replace any earlier mount.
	if err := unpublish(request.TargetPath); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(request.TargetPath, 0o750); err != nil {
		return nil, err
	}
	return &csi.NodePublishVolumeResponse{}, syscall.Mount(volume.data(), request.TargetPath, "", syscall.MS_BIND, "")
}

func (node) NodeUnpublishVolume(_ context.Context, request *csi.NodeUnpublishVolumeRequest) (*csi.NodeUnpublishVolumeResponse, error) {
	return &csi.NodeUnpublishVolumeResponse{}, unpublish(request.TargetPath)
}

func unpublish(target string) error {
	// This fails if nothing is mounted. The removal below reports a mount that remains.
	_ = syscall.Unmount(target, 0)
	if err := os.Remove(target); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// Command csi is the CSI driver of the sandbox's real node. A volume is a directory, and a
// snapshot is a copy of it.
//
// All state is in the directory given by -root, so that two clusters can share the storage and
// volumes can outlive a cluster. The driver registers itself with the kubelet.
package main

import (
	"context"
	"flag"
	"log"
	"net"
	"path"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	registration "k8s.io/kubelet/pkg/apis/pluginregistration/v1"
)

const driverName = "csi.sandbox.reprieve.dev"

func main() {
	root := flag.String("root", "", "the directory that holds volumes and snapshots")
	socket := flag.String("socket", "", "the socket to create in the kubelet's plugin registry")
	flag.Parse()

	disks, err := openStorage(*root)
	if err != nil {
		log.Fatalf("cannot open the storage: %v", err)
	}
	listener, err := net.Listen("unix", *socket)
	if err != nil {
		log.Fatalf("cannot listen: %v", err)
	}
	server := grpc.NewServer(grpc.UnaryInterceptor(logErrors))
	csi.RegisterIdentityServer(server, identity{})
	csi.RegisterControllerServer(server, &controller{disks: disks})
	csi.RegisterNodeServer(server, node{disks: disks})
	registration.RegisterRegistrationServer(server, registrar{})
	log.Fatal(server.Serve(listener))
}

func logErrors(ctx context.Context, request any, call *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	response, err := next(ctx, request)
	if err != nil {
		log.Printf("%s: %v", path.Base(call.FullMethod), err)
	}
	return response, err
}

type identity struct {
	csi.UnimplementedIdentityServer
}

func (identity) GetPluginInfo(context.Context, *csi.GetPluginInfoRequest) (*csi.GetPluginInfoResponse, error) {
	return &csi.GetPluginInfoResponse{Name: driverName, VendorVersion: "sandbox"}, nil
}

func (identity) Probe(context.Context, *csi.ProbeRequest) (*csi.ProbeResponse, error) {
	return &csi.ProbeResponse{}, nil
}

func (identity) GetPluginCapabilities(context.Context, *csi.GetPluginCapabilitiesRequest) (*csi.GetPluginCapabilitiesResponse, error) {
	supports := func(service csi.PluginCapability_Service_Type) *csi.PluginCapability {
		return &csi.PluginCapability{
			Type: &csi.PluginCapability_Service_{Service: &csi.PluginCapability_Service{Type: service}},
		}
	}
	all := []*csi.PluginCapability{supports(csi.PluginCapability_Service_CONTROLLER_SERVICE)}
	if ownZone() != "" {
		all = append(all, supports(csi.PluginCapability_Service_VOLUME_ACCESSIBILITY_CONSTRAINTS))
	}
	return &csi.GetPluginCapabilitiesResponse{Capabilities: all}, nil
}

// registrar replaces the node-driver-registrar sidecar.
type registrar struct {
	registration.UnimplementedRegistrationServer
}

func (registrar) GetInfo(context.Context, *registration.InfoRequest) (*registration.PluginInfo, error) {
	return &registration.PluginInfo{Type: registration.CSIPlugin, Name: driverName, SupportedVersions: []string{"1.0.0"}}, nil
}

func (registrar) NotifyRegistrationStatus(_ context.Context, result *registration.RegistrationStatus) (*registration.RegistrationStatusResponse, error) {
	log.Printf("registered with the kubelet: %t %s", result.PluginRegistered, result.Error)
	return &registration.RegistrationStatusResponse{}, nil
}

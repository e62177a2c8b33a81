apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
featureGates: {KubeletInUserNamespace: true}
# The port can be reached only from the sandbox's nodes.
address: 10.99.INDEX.1
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
clusterDNS: [10.99.0.1]
clusterDomain: cluster.local
resolvConf: ""
makeIPTablesUtilChains: false
volumePluginDir: /var/lib/kubelet/volume-plugins
# The node has no cgroups, so it ignores the limits of Pods.
cgroupDriver: cgroupfs
cgroupsPerQOS: false
enforceNodeAllocatable: []
failSwapOn: false
# Images cannot be pulled again, and the machine's free space is not the node's concern.
imageGCHighThresholdPercent: 100
evictionHard: {nodefs.available: 0%}

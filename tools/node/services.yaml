# The processes that the first node runs for the whole cluster, in the format of node.yaml.
- {name: s3-directories, once: true, command: [mkdir, -p, /run/node/storage/s3/backups, /run/node/storage/metadata]}
- name: s3
  command: [versitygw, --access, sandbox, --secret, not-a-secret, --quiet, --port, "10.99.0.1:8333",
            posix, --sidecar, /run/node/storage/metadata, /run/node/storage/s3]
- name: csi-provisioner
  command: [csi-provisioner, --kubeconfig, /run/node/sandbox/kubeconfigs/csi.kubeconfig,
            --csi-address, /var/lib/kubelet/plugins_registry/csi.sock, --retry-interval-max, 5s]
- name: csi-snapshotter
  command: [csi-snapshotter, --kubeconfig, /run/node/sandbox/kubeconfigs/csi.kubeconfig,
            --csi-address, /var/lib/kubelet/plugins_registry/csi.sock, --retry-interval-max, 5s]
- name: snapshot-controller
  command: [snapshot-controller, --kubeconfig, /run/node/sandbox/kubeconfigs/csi.kubeconfig,
            --feature-gates, CSIVolumeGroupSnapshot=false, --retry-interval-max, 5s]
# This program exits unless the API server answers at its start.
- name: local-path
  command:
    - sh
    - -c
    - until local-path-provisioner start --kubeconfig /run/node/sandbox/kubeconfigs/csi.kubeconfig
      --service-account-name default; do sleep 2; done
- {name: coredns, command: [coredns, -conf, /run/config/Corefile]}

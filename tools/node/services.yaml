# The processes of the node, in start order. Each logs to logs/NAME.log in the sandbox's directory.
# `creates` is a path that must exist before the next process starts. A process with `once: true`
# must succeed before the next one starts. If any other process exits, the node stops.
- {name: s3-directories, once: true, command: [mkdir, -p, /run/node/storage/s3/backups, /run/node/storage/metadata]}
- name: s3
  command: [versitygw, --access, sandbox, --secret, not-a-secret, --quiet, --port, "10.99.0.1:8333",
            posix, --sidecar, /run/node/storage/metadata, /run/node/storage/s3]
- name: containerd
  command: [containerd, --config, /run/node/config/containerd.toml]
  creates: /run/containerd/containerd.sock
- {name: import-pause, once: true, command: [ctr, -n, k8s.io, images, import, /run/node/parts/pause.tar]}
- name: csi-driver
  command: [csi, -root, /run/node/storage/disks, -socket, /var/lib/kubelet/plugins_registry/csi.sock]
  creates: /var/lib/kubelet/plugins_registry/csi.sock
- name: csi-provisioner
  command: [csi-provisioner, --kubeconfig, /run/node/sandbox/kubeconfigs/csi.kubeconfig,
            --csi-address, /var/lib/kubelet/plugins_registry/csi.sock, --retry-interval-max, 5s]
- name: csi-snapshotter
  command: [csi-snapshotter, --kubeconfig, /run/node/sandbox/kubeconfigs/csi.kubeconfig,
            --csi-address, /var/lib/kubelet/plugins_registry/csi.sock, --retry-interval-max, 5s]
- name: snapshot-controller
  command: [snapshot-controller, --kubeconfig, /run/node/sandbox/kubeconfigs/csi.kubeconfig,
            --feature-gates, CSIVolumeGroupSnapshot=false, --retry-interval-max, 5s]
- {name: kube-proxy, command: [kube-proxy, --config, /run/node/config/kube-proxy.yaml]}
- {name: coredns, command: [coredns, -conf, /run/node/config/Corefile]}
- {name: import-postgres, once: true, command: [ctr, -n, k8s.io, images, import, /run/node/parts/postgres.tar]}
# CloudNativePG reads the version of PostgreSQL from the tag.
- name: tag-postgres
  once: true
  command: [sh, -ec, 'name=$(ctr -n k8s.io images ls -q | grep /postgres:sandbox); ctr -n k8s.io images tag "$name" "${name%:*}:18"']
- name: import-programs
  once: true
  command: [sh, -ec, 'for image in /run/node/sandbox/*.tar; do ctr -n k8s.io images import "$image"; done']

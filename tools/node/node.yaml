# The processes of each node, in start order. Each logs to logs/NAME.log in the sandbox's directory, or to
# logs/NAME-1.log on node-1. `creates` is a path that must exist before the next process starts. A process with
# `once: true` must succeed before the next one starts. If any other process exits, the sandbox's nodes stop.
#
# /run/config has the files of this directory, with the node's number in the place of the word that follows: INDEX.
- name: containerd
  command: [containerd, --config, /run/config/containerd.toml]
  creates: /run/containerd/containerd.sock
- {name: plugins, once: true, command: [mkdir, /var/lib/kubelet/plugins_registry]}
- name: csi-driver
  command: [csi, -root, /run/node/storage/disks, -socket, /var/lib/kubelet/plugins_registry/csi.sock]
  creates: /var/lib/kubelet/plugins_registry/csi.sock
- name: import
  once: true
  command: [sh, -ec, 'for image in /run/node/parts/*.tar /run/node/sandbox/*.tar; do ctr -n k8s.io images import "$image"; done']
# CloudNativePG reads the version of PostgreSQL from the tag.
- name: tag-postgres
  once: true
  command: [sh, -ec, 'name=$(ctr -n k8s.io images ls -q | grep /postgres:sandbox); ctr -n k8s.io images tag "$name" "${name%:*}:18"']
# A kubelet can crash while it starts, and expects a service manager to restart it.
- name: kubelet
  command:
    - sh
    - -c
    - for start in 1 2 3;
      do kubelet --config /run/config/kubelet.yaml --node-ip 10.99.INDEX.1
      --kubeconfig /run/node/sandbox/kubeconfigs/kubelet-INDEX.kubeconfig; done
- {name: kube-proxy, command: [kube-proxy, --config, /run/config/kube-proxy.yaml]}
- {name: policies, command: [policies, -kubeconfig, /run/node/sandbox/kubeconfigs/policies.kubeconfig]}

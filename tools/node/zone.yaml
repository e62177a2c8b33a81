# The processes of each further zone, in the format of services.yaml. INDEX is its number, from 1.
# A kubelet removes the containers that it does not know, so each has its own containerd.
- {name: directories-INDEX, once: true, command: [mkdir, -p, /var/lib/kubelet-INDEX/plugins_registry]}
- name: containerd-INDEX
  command: [containerd, --config, /run/node/config/containerd.toml, --root, /var/lib/containerd-INDEX,
            --state, /run/containerd-INDEX, --address, /run/containerd-INDEX/containerd.sock]
  creates: /run/containerd-INDEX/containerd.sock
- name: csi-driver-INDEX
  command: [csi, -root, /run/node/storage/disks, -socket, /var/lib/kubelet-INDEX/plugins_registry/csi.sock]
  creates: /var/lib/kubelet-INDEX/plugins_registry/csi.sock
- name: import-INDEX
  once: true
  command:
    - sh
    - -ec
    - for image in /run/node/parts/*.tar /run/node/sandbox/*.tar;
      do ctr -a /run/containerd-INDEX/containerd.sock -n k8s.io images import "$image"; done

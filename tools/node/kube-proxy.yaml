apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
clientConnection: {kubeconfig: /run/node/sandbox/kubeconfigs/kube-proxy.kubeconfig}
mode: nftables
clusterCIDR: 10.244.0.0/16
# Route a Service as soon as its Pods are ready.
nftables: {minSyncPeriod: 100ms}
# Zero leaves the machine's connection tracking settings unchanged.
conntrack: {maxPerCore: 0, tcpEstablishedTimeout: 0s, tcpCloseWaitTimeout: 0s}

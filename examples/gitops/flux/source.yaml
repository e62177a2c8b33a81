# Your copy of Reprieve's repository. To upgrade, change the tag here and that of the image in sync.yaml.
apiVersion: source.toolkit.fluxcd.io/v1
kind: GitRepository
metadata: {name: reprieve, namespace: flux-system}
spec:
  url: https://git.example.com/mirrors/reprieve
  ref: {tag: v0.8.0}
  interval: 1h

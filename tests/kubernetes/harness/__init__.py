"""Does to processes what Kubernetes does to pods, and plays docs/operations/kubernetes.md on them."""

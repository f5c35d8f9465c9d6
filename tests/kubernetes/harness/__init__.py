"""Does to processes what Kubernetes does to pods, and plays docs/KUBERNETES.md on them."""

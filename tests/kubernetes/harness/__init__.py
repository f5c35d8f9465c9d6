"""Treats processes as Kubernetes treats pods, and runs docs/operations/kubernetes.md on them."""

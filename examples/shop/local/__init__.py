"""Runs the shop on one machine. In production, systemd or Kubernetes has this job."""

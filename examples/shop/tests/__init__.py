"""Injects faults into the running shop, and counts its rows."""

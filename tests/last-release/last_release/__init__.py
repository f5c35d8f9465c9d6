"""Checks that what worked in the last release still works."""
